package exequatur.spring.service;

import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Request;
import exequatur.sdk.verify.Verifier;
import jakarta.servlet.http.HttpServletRequest;
import java.security.cert.X509Certificate;
import java.util.Collections;
import java.util.List;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.jwt.BadJwtException;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/**
 * Verifies the tokens of a region and its stand-ins, with their revocations and bindings.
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
    try {
      return jwts.accept(token, verifier.verify(request(token)));
    } catch (RefusalException refusal) {
      throw Jwts.exception(refusal);
    }
  }

  private static Request request(String token) {
    if (!(RequestContextHolder.getRequestAttributes()
        instanceof ServletRequestAttributes attributes)) {
      return Request.bearer(token);
    }
    attributes.getRequest().setAttribute(Jwts.CHECKED, token);
    return ServletRequests.describe(token, attributes.getRequest());
  }
}
