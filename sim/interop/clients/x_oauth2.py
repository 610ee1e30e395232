"""golang.org/x/oauth2 with its defaults, which leave `AuthStyle` unset."""

import os
import subprocess

from federation import Federated
from golang import GoPrograms
from process import require, run
from region import CLIENT, ISSUER, RESOURCE, SECRET, job

# 32 random bytes in base64url, as other generators than `config add-client` make them.
JOB_SECRET = "q3-Vx_8LkT0mZr7uWc1Hn_Ye5Ja-Gd9sBf2Pi6oNtK4"
BOTH_SCOPES = "orders:read orders:write"


class XOauth2(GoPrograms, Federated):
    title = "golang.org/x/oauth2"
    library = "golang.org/x/oauth2"
    modules = ["go-oauth2", "go-client", "go-forward-auth"]

    def start(self):
        super().start()
        self.build()
        said = run(self.program, "config", "hash-secret", "--from", self.write("job.secret", JOB_SECRET))
        digest = next(word for word in said.split() if word.startswith("sha256:"))
        self.start_regions(job(f'secret_sha256 = ["{digest}"]'))
        self.service = self.serve("go-forward-auth", "-client-id", CLIENT)

    def call(self, program, *flags, **environment):
        """Returns what a client prints: the service's answer, or an error."""
        command = [self.directory / "bin" / program, "-url", self.service.url, *flags]
        done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True)
        return done.stdout + done.stderr

    def as_job(self, *flags, secret=JOB_SECRET):
        flags = ["-endpoint", f"{ISSUER}/token", "-client-id", "job", *flags]
        return self.call("go-oauth2", *flags, EXEQUATUR_CLIENT_SECRET=secret)

    def as_person(self, program, *flags):
        person = self.federation.provider.mint(scope=BOTH_SCOPES)
        return self.call(program, "-client-id", CLIENT, *flags, EXEQUATUR_CLIENT_SECRET=SECRET, GLOBAL_TOKEN=person)

    def exchange(self, *flags):
        return self.as_person("go-oauth2", "-endpoint", f"{ISSUER}/token", *flags)

    def try_client_credentials(self):
        """[Client credentials](../services/go-clients.md#with-xoauth2) without `resource`, with a base64url secret that has `-` and `_`."""
        expect(self.as_job(), '"subject":"client:job"')
        expect(self.as_job(secret=SECRET), "no token: 401 invalid_client")

    def try_openid(self):
        """`openid` and `offline_access` among the scopes."""
        expect(self.as_job("-scope", "openid offline_access orders:read"), '"subject":"client:job"')
        expect(self.as_job("-scope", "openid"), "no token: 400 invalid_scope")

    def try_exchange(self):
        """An exchange through `EndpointParams`, by a client with two resources."""
        expect(self.exchange("-resource", RESOURCE), '"subject"')
        expect(self.exchange("-scope", BOTH_SCOPES), '"subject"')
        expect(self.exchange("-scope", "orders:read"), "target_missing")
        return "works with `resource`, or with scopes that only one of them has"

    def try_refusals(self):
        """A scope that the client lacks, and a lost region, without `AuthStyle`."""
        expect(self.as_job("-scope", "orders:write"), "no token: 400 invalid_scope")
        with self.unserved():
            expect(self.as_job(), "no token: 503 temporarily_unavailable")
        return "refused with the real causes: `invalid_scope`, and 503 `temporarily_unavailable`"

    def try_failover(self):
        """Both grants before, during and after an outage."""

        def require_grants():
            expect(self.as_job(), '"subject"')
            expect(self.exchange("-resource", RESOURCE), '"subject"')
            expect(self.as_job("-scope", "orders:write"), "no token: 400 invalid_scope")

        require_grants()
        with self.outage():
            require_grants()
        require_grants()

    def try_token_source(self):
        """[Exequatur's `TokenSource`](../services/go-clients.md#with-the-librarys-client), at home and during an outage."""
        file = self.directory / "federation.json"
        with file.open("w") as output:
            export = self.federation.home.command("config", "export")
            subprocess.run(export, cwd=self.directory, stdout=output, check=True)
        flags = ["go-client", "-federation", file, "-region", "eu", "-resource", RESOURCE]
        expect(self.as_person(*flags), '"subject"')
        with self.outage():
            expect(self.as_person(*flags), '"subject"')


def expect(output, text):
    require(text in output, f"the client prints {text}", output)
