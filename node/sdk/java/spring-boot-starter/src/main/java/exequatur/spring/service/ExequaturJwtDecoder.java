package exequatur.spring.service;

import exequatur.sdk.verify.Access;
import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Request;
import exequatur.sdk.verify.Verifier;
import java.util.List;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.jwt.BadJwtException;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/**
 * Verifies the tokens of a region, with their revocations and bindings.
 *
 * <p>It reads the current request from {@link RequestContextHolder}. Without one, it refuses bound
 * tokens.
 */
public final class ExequaturJwtDecoder implements JwtDecoder {
  private final Verifier verifier;
  private final Jwts jwts;

  /** Creates a decoder that applies the validators after the verifier has accepted a token. */
  public ExequaturJwtDecoder(Verifier verifier, List<OAuth2TokenValidator<Jwt>> validators) {
    this.verifier = verifier;
    jwts = new Jwts(validators);
  }

  /**
   * {@inheritDoc}
   *
   * @throws BadJwtException if the token is refused
   * @throws RegionUnavailableException if that cannot be decided
   */
  @Override
  public Jwt decode(String token) {
    ServletRequestAttributes current =
        RequestContextHolder.getRequestAttributes() instanceof ServletRequestAttributes attributes
            ? attributes
            : null;
    try {
      if (current == null) {
        return jwts.accept(token, verifier.verify(Request.bearer(token)));
      }
      Access access = verifier.verify(ServletRequests.describe(token, current.getRequest()));
      current.getRequest().setAttribute(Jwts.CHECKED, token);
      return jwts.accept(token, access);
    } catch (RefusalException refusal) {
      throw Jwts.exception(refusal);
    }
  }
}
