package exequatur.sdk.verify;

/** A document that should be fetched. For keys, {@code url} is the issuer. */
record Due(Kind kind, Issuer issuer, String url) {
  enum Kind {
    KEYS,
    LIST,
    IN_SERVICE
  }

  static Due keys(Issuer issuer) {
    return new Due(Kind.KEYS, issuer, issuer.url);
  }

  static Due list(Issuer issuer, String uri) {
    return new Due(Kind.LIST, issuer, uri);
  }

  static Due inService(Issuer issuer) {
    return new Due(Kind.IN_SERVICE, issuer, issuer.url + "/in-service");
  }
}
