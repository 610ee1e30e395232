"""Apache as a gateway, with a module that checks tokens."""

from service import Gateway

CONFIGURATION = """ServerRoot {directory}
ServerName orders
PidFile httpd.pid
ErrorLog error.log
User www-data
Group www-data
{modules}
Listen 127.0.0.1:8000
Listen 127.0.0.1:8001

<VirtualHost 127.0.0.1:8000>
{verified}
ProxyPass / http://127.0.0.1:8080/
</VirtualHost>
<VirtualHost 127.0.0.1:8001>
{introspected}
ProxyPass / http://127.0.0.1:8080/
</VirtualHost>
"""


class Apache(Gateway):
    """`module` checks tokens: with the directives `verified` by itself, with `introspected` by asking the region."""

    module, verified, introspected = "", "", ""

    def start_gateway(self):
        names = ["mpm_event", "authn_core", "authz_core", "authz_user", "proxy", "proxy_http", self.module]
        modules = "\n".join(f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so" for name in names)
        texts = {"verified": self.verified, "introspected": self.introspected}
        file = self.write("httpd.conf", CONFIGURATION.format(directory=self.directory, modules=modules, **texts))
        return self.spawn("/usr/sbin/apache2", "-DFOREGROUND", "-f", file)
