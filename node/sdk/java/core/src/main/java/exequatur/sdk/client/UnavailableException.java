package exequatur.sdk.client;

import java.time.Duration;
import java.util.Optional;

/** The region cannot answer now, and no stand-in serves in its place. */
public final class UnavailableException extends ExequaturException {
  private static final long serialVersionUID = 1L;

  private final Duration retryAfter;

  UnavailableException(String message) {
    this(message, null, null, null);
  }

  UnavailableException(String message, String error, String id, Duration retryAfter) {
    super(message, error, id);
    this.retryAfter = retryAfter;
  }

  /** Returns the time after which to try again, if the region has named one. */
  public Optional<Duration> retryAfter() {
    return Optional.ofNullable(retryAfter);
  }
}
