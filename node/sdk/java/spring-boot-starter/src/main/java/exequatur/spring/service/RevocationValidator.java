package exequatur.spring.service;

import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Verifier;
import java.util.List;
import org.springframework.security.oauth2.core.OAuth2Error;
import org.springframework.security.oauth2.core.OAuth2ErrorCodes;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.core.OAuth2TokenValidatorResult;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;

/**
 * Checks issuer, audience and revocation for a {@link JwtDecoder} of the application's own, which
 * has checked signature and times.
 *
 * <p>It refuses bound tokens, because a validator does not see the request. It may block while a
 * status list is fetched, so a {@link ReactiveJwtDecoder} wraps {@link ExequaturReactiveJwtDecoder}
 * instead.
 */
public final class RevocationValidator implements OAuth2TokenValidator<Jwt> {
  private final Verifier verifier;
  private final String audience;

  RevocationValidator(Verifier verifier, String audience) {
    this.verifier = verifier;
    this.audience = audience;
  }

  /**
   * {@inheritDoc}
   *
   * @throws RegionUnavailableException if the status is not known
   */
  @Override
  public OAuth2TokenValidatorResult validate(Jwt jwt) {
    List<String> audiences = jwt.getAudience();
    if (audiences == null || !audiences.contains(audience)) {
      return failure("the token is for another service");
    }
    if (jwt.hasClaim("cnf")) {
      return failure("the token is bound to a key, which this service does not check");
    }
    try {
      verifier.requireValid(jwt.getClaims());
      return OAuth2TokenValidatorResult.success();
    } catch (RefusalException refusal) {
      if (refusal.status() == 503) {
        throw new RegionUnavailableException(refusal);
      }
      return failure(refusal.getMessage());
    }
  }

  private static OAuth2TokenValidatorResult failure(String description) {
    return OAuth2TokenValidatorResult.failure(
        new OAuth2Error(OAuth2ErrorCodes.INVALID_TOKEN, description, null));
  }
}
