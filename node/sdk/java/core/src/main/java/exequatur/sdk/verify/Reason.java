package exequatur.sdk.verify;

import java.util.Locale;

/** Why a request is refused. The libraries of all languages have the same reasons. */
public enum Reason {
  /** The request has no access token. */
  MISSING(401, null, "the request has no access token"),
  /** Only the region's {@code /introspect} can verify the token. */
  OPAQUE("an opaque token can only be verified by introspection"),
  /** The text is not a token, or lacks a claim. */
  MALFORMED("the token is malformed"),
  /** The token's {@code typ} is not the configured one. */
  WRONG_TYPE("the token is of another type"),
  /** The token is not from the configured region. */
  ISSUER("the token is from another issuer"),
  /** The token names a key that its issuer does not publish. */
  KEY_UNKNOWN("the issuer does not publish the token's key"),
  /** The key that the token names has not signed it. */
  SIGNATURE("the signature is invalid"),
  /** The token's {@code aud} does not name this service. */
  AUDIENCE("the token is for another service"),
  /** The token's {@code exp} has passed. */
  EXPIRED("the token has expired"),
  /** The token begins more than a minute from now. */
  NOT_YET_VALID("the token is not valid yet: compare the clocks"),
  /** The token's {@code cnf} is unknown, or does not fit the scheme of {@code Authorization}. */
  BINDING("the token's `cnf` does not fit the request"),
  /** The connection does not have the token's certificate (RFC 8705). */
  CERTIFICATE("the token is bound to another certificate"),
  /** The token is bound to a key, and the request has no proof (RFC 9449). */
  PROOF_MISSING(401, "invalid_dpop_proof", "the token needs one proof of its key"),
  /** The proof does not fit the token or the request. */
  PROOF_INVALID(401, "invalid_dpop_proof", "the proof is invalid"),
  /** This verifier has accepted the proof before. */
  PROOF_REPLAYED(401, "invalid_dpop_proof", "the proof was used before"),
  /** The token lacks a required scope. */
  SCOPE(403, "insufficient_scope", "the token lacks a scope"),
  /** A status list or the feed reports the token. */
  REVOKED("the token is revoked"),
  /**
   * Revocations of this token are unknown for too long, and only a new token helps: it is in no
   * status list, or the address of its list answers 410.
   */
  STALE("the token's status can no longer be checked: get a new token"),
  /** The token was not revoked until a certain time, which is too long ago. */
  UNKNOWN(503, null, "revocations are not known up to now"),
  /** The decision needs a document that could not be fetched. */
  UNAVAILABLE(503, null, "the issuer's keys or its status list are not available");

  final int status;

  /** The error of the challenge (RFC 6750 section 3.1, RFC 9449 section 7.1), or null. */
  final String error;

  final String description;

  Reason(String description) {
    this(401, "invalid_token", description);
  }

  Reason(int status, String error, String description) {
    this.status = status;
    this.error = error;
    this.description = description;
  }

  /** Returns the name for logs and metrics, such as {@code key_unknown}. */
  public String id() {
    return name().toLowerCase(Locale.ROOT);
  }
}
