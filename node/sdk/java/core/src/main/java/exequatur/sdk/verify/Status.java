package exequatur.sdk.verify;

import java.time.Instant;
import java.util.Optional;

/**
 * Whether a token is revoked.
 *
 * @param answer what the status list and the feed say
 * @param since for {@link Answer#UNKNOWN}, the time before which no revocation is missing
 */
public record Status(Answer answer, Optional<Instant> since) {
  static final Status VALID = new Status(Answer.VALID, Optional.empty());
  static final Status REVOKED = new Status(Answer.REVOKED, Optional.empty());

  /** What is known of a token. */
  public enum Answer {
    /** It is not revoked, and that knowledge is recent. */
    VALID,
    /** It is revoked. */
    REVOKED,
    /** No revocation is known, but that knowledge is too old. */
    UNKNOWN
  }
}
