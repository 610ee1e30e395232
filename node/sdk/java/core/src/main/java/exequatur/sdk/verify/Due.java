package exequatur.sdk.verify;

/** A document that should be fetched. For keys, {@code url} is the issuer. */
record Due(Kind kind, String url) {
  enum Kind {
    KEYS,
    LIST
  }

  static Due keys(Issuer issuer) {
    return new Due(Kind.KEYS, issuer.url);
  }

  static Due list(String uri) {
    return new Due(Kind.LIST, uri);
  }
}
