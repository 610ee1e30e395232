"""django-oauth-toolkit in a Django project of one file."""

from browser import CALLBACK
from component import PACKAGES
from process import run
from provider import CLIENT, PASSWORD, REGION_CLIENT, REGION_SECRET, SECRET, USERS, Provider

PROJECT = f"""
import django
from django.conf import settings

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": "provider.db"}}}},
    INSTALLED_APPS=[f"django.contrib.{{app}}" for app in ("admin", "auth", "contenttypes", "sessions", "messages")]
    + ["oauth2_provider"],
    LOGIN_URL="/admin/login/",
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
    ],
    OAUTH2_PROVIDER={{
        "OIDC_ENABLED": True,
        "OIDC_RSA_PRIVATE_KEY": open("provider.key").read(),
        "SCOPES": {{"openid": "OpenID Connect", "orders:read": "Orders"}},
        "PKCE_REQUIRED": False,
    }},
    ROOT_URLCONF=__name__,
    SECRET_KEY="interop",
    TEMPLATES=[
        {{
            "BACKEND": "django.template.backends.django.DjangoTemplates",
            "APP_DIRS": True,
            "OPTIONS": {{
                "context_processors": [
                    "django.template.context_processors.request",
                    "django.contrib.auth.context_processors.auth",
                    "django.contrib.messages.context_processors.messages",
                ]
            }},
        }}
    ],
)
django.setup()

from django.contrib import admin
from django.core.management import call_command
from django.urls import include, path

urlpatterns = [path("admin/", admin.site.urls), path("o/", include("oauth2_provider.urls"))]

if __name__ == "__main__":
    from django.contrib.auth.models import User
    from oauth2_provider.models import Application

    call_command("migrate", verbosity=0)
    for user in {USERS!r}:
        # The login page is that of the administrators.
        User.objects.create_user(user, password={PASSWORD!r}, is_staff=True)
    for client_id, secret in {{{CLIENT!r}: {SECRET!r}, {REGION_CLIENT!r}: {REGION_SECRET!r}}}.items():
        Application.objects.create(
            client_id=client_id,
            client_secret=secret,
            client_type=Application.CLIENT_CONFIDENTIAL,
            authorization_grant_type=Application.GRANT_AUTHORIZATION_CODE,
            redirect_uris={CALLBACK!r},
            algorithm=Application.RS256_ALGORITHM,
            skip_authorization=True,
        )
    call_command("runserver", "127.0.0.1:9000", use_reloader=False)
"""


class DjangoOauthToolkit(Provider):
    title = "django-oauth-toolkit"
    pypi = ["django-oauth-toolkit==3.4.2"]
    issuer = "http://127.0.0.1:9000/o"
    request = {"scope": "openid orders:read"}
    audience, provider_lines = CLIENT, 'scopes = "policy"'

    def start_provider(self):
        run("openssl", "genrsa", "-out", "provider.key", "2048", cwd=self.directory)
        return self.spawn(PACKAGES / "venv/bin/python", self.write("project.py", PROJECT))

    def try_id_token(self):
        """Exchange of an ID token."""
        self.region.exchange(self.log_in()["id_token"], "id_token")
        return self.works()

    def try_introspection(self):
        """Exchange of an opaque access token."""
        self.provider_lines = 'profile = { subject = ["/username"] }'
        # Its metadata does not name the endpoint.
        self.metadata["introspection_endpoint"] = f"{self.issuer}/introspect/"
        self.introspect("post = true", "audience_optional = true")
        self.region.exchange(self.log_in()["access_token"])
        return f"works with `post = true`, `audience_optional = true` and `{self.provider_lines}`"
