package exequatur.sdk.client;

import java.time.Duration;
import java.util.Optional;

/** The region cannot answer now, and no stand-in serves in its place. */
public final class UnavailableException extends ExequaturException {
  private static final long serialVersionUID = 1L;

  private final Duration retryAfter;
  private final boolean isOutage;

  UnavailableException(String message) {
    this(message, null, null, null, true);
  }

  UnavailableException(
      String message, String error, String id, Duration retryAfter, boolean isOutage) {
    super(message, error, id);
    this.retryAfter = retryAfter;
    this.isOutage = isOutage;
  }

  /** Returns the time after which to try again, if the region has named one. */
  public Optional<Duration> retryAfter() {
    return Optional.ofNullable(retryAfter);
  }

  /** Returns false if the region only limits this client's requests (status 429). */
  public boolean isOutage() {
    return isOutage;
  }
}
