package exequatur.spring.service;

import exequatur.sdk.verify.RefusalException;
import java.util.Optional;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.security.oauth2.jwt.BadJwtException;
import org.springframework.security.oauth2.jwt.JwtException;

/**
 * A token can neither be accepted nor refused, because documents of the region are missing or too
 * old. The starter answers it with 503.
 *
 * <p>It is no {@link BadJwtException}, so Spring Security passes it on and does not answer 401,
 * after which a client would discard a valid token.
 */
public final class RegionUnavailableException extends JwtException {
  private static final long serialVersionUID = 1L;

  RegionUnavailableException(RefusalException refusal) {
    super(refusal.getMessage(), refusal);
  }

  /** Returns the reason, the status and the headers of the answer. */
  public RefusalException refusal() {
    return (RefusalException) getCause();
  }

  /** Finds the refusal in an exception of Spring Security. */
  static Optional<RefusalException> find(Throwable error) {
    return NestedExceptionUtils.getMostSpecificCause(error) instanceof RefusalException refusal
            && refusal.status() == 503
        ? Optional.of(refusal)
        : Optional.empty();
  }
}
