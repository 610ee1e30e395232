"""keyfunc, which fetches keys for golang-jwt."""

from golang import OfflineService


class Keyfunc(OfflineService):
    title = "keyfunc with golang-jwt"
    library = "github.com/MicahParks/keyfunc/v3"
    example = "keyfunc"
    unserved_start = "starts without keys, and still refuses tokens just after the return"
