"""Dovecot, which asks the region about the token of each IMAP login."""

import imaplib

from process import wait_for
from region import CLIENT, SECRET, decoded
from service import Service

CONFIGURATION = """
base_dir = {directory}/run
state_dir = {directory}
log_path = {directory}/dovecot.log
protocols = imap
listen = 127.0.0.1
ssl = no
disable_plaintext_auth = no
auth_mechanisms = oauthbearer
passdb {{
  driver = oauth2
  mechanisms = oauthbearer
  args = {directory}/introspection.conf
}}
userdb {{
  driver = static
  args = uid=mail gid=mail home=/nonexistent
}}
service imap-login {{
  inet_listener imap {{
    port = 143
  }}
}}
"""
INTROSPECTION = f"""
introspection_mode = post
introspection_url = https://eu.id.example/introspect
client_id = {CLIENT}
client_secret = {SECRET}
username_attribute = sub
username_format = %u
tls_ca_cert_file = /etc/ssl/certs/ca-certificates.crt
"""


class Dovecot(Service):
    title = "Dovecot"
    debian = ["dovecot-core", "dovecot-imapd"]
    resource = 'subject = "lowercase"'

    def start(self):
        super().start()
        self.write("introspection.conf", INTROSPECTION)
        file = self.write("dovecot.conf", CONFIGURATION.format(directory=self.directory))
        server = self.spawn("dovecot", "-F", "-c", file)
        wait_for("Dovecot", lambda: imaplib.IMAP4("127.0.0.1", 143).logout(), server)

    def logs_in(self, token):
        user = decoded(token)[1]["sub"]
        response = f"n,a={user},\1auth=Bearer {token}\1\1".encode()
        with imaplib.IMAP4("127.0.0.1", 143) as client:
            try:
                # The server explains a refusal, and expects an empty answer.
                client.authenticate("OAUTHBEARER", lambda challenge: b"\1" if challenge else response)
            except imaplib.IMAP4.error:
                return False
            return True

    def try_introspection(self):
        """Logins at IMAP, whose tokens are introspected."""
        self.require_online(self.logs_in)
        return f"works with `{self.resource}`"
