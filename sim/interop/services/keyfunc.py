"""keyfunc, which fetches keys for golang-jwt."""

from golang import OfflineService
from process import require
from region import ISSUER


class Keyfunc(OfflineService):
    title = "keyfunc with golang-jwt"
    library = "github.com/MicahParks/keyfunc/v3"
    example = "keyfunc"

    def try_start(self):
        """A start while the home region is lost."""
        token = self.token()
        with self.outage():
            service = self.serve(self.example, "-issuer", ISSUER)
            # This uses up the one fetch in five minutes that an unknown key may cause.
            require(not service.accepts(token), "the service has no keys")
        require(not service.accepts(self.token()), "the service still has no keys after the return")
        return "starts without keys, and still refuses tokens just after the return"
