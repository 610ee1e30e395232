"""jwx, a JOSE library for Go that fetches keys by a timer."""

from golang import OfflineService


class Jwx(OfflineService):
    title = "jwx"
    library = "github.com/lestrrat-go/jwx/v3"
    example = "jwx"
    unserved_start = "does not start"
