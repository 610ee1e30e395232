"""go-oidc, the OpenID Connect library of many Go programs."""

from golang import OfflineService


class GoOidc(OfflineService):
    title = "go-oidc"
    library = "github.com/coreos/go-oidc/v3"
    example = "go-oidc"
    unserved_start = "starts without keys, and accepts tokens once a region serves"
