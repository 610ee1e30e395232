package exequatur.sdk.client;

import java.time.Duration;
import java.util.Optional;

/** The person must log in again, in the way that this exception describes (RFC 9470). */
public final class LoginNeededException extends ExequaturException {
  private static final long serialVersionUID = 1L;

  private final String acrValues;
  private final Duration maxAge;

  LoginNeededException(String message, String error, String id, String acrValues, Duration maxAge) {
    super(message, error, id);
    this.acrValues = acrValues;
    this.maxAge = maxAge;
  }

  /** Returns {@code acr_values} for the authorization request, separated by spaces. */
  public Optional<String> acrValues() {
    return Optional.ofNullable(acrValues);
  }

  /** Returns {@code max_age} for the authorization request. */
  public Optional<Duration> maxAge() {
    return Optional.ofNullable(maxAge);
  }
}
