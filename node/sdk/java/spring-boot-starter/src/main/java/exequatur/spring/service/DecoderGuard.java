package exequatur.spring.service;

import exequatur.spring.internal.SettingsException;
import java.security.Principal;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.jwt.Jwt;

/** Keeps a decoder of the application's own from switching the checks off. */
final class DecoderGuard {
  private static final Log LOG = LogFactory.getLog(DecoderGuard.class);
  private static final String REMEDY =
      "Remove that decoder, and declare further checks as beans of `OAuth2TokenValidator<Jwt>`. Or let it call `ExequaturJwtDecoder`, `ExequaturReactiveJwtDecoder` or the bean `RevocationValidator`, and set `exequatur.custom-decoder=true`";

  private final String issuer;
  private final boolean allowsCustomDecoder;
  private final AtomicBoolean hasWarned = new AtomicBoolean();

  DecoderGuard(String issuer, boolean allowsCustomDecoder) {
    this.issuer = issuer;
    this.allowsCustomDecoder = allowsCustomDecoder;
  }

  /** Stops the start if another bean has taken the place of the starter's decoder. */
  void checkBeans(ListableBeanFactory beans, Class<?> type, String ownName) {
    if (!allowsCustomDecoder && !beans.containsBean(ownName)) {
      throw new SettingsException(
          "The application's "
              + type.getSimpleName()
              + " "
              + List.of(beans.getBeanNamesForType(type))
              + " replaces the one that checks audience and revocations",
          REMEDY);
    }
  }

  /**
   * Returns the caller's token if the verifier must still check it, and warns of the first. A
   * decoder inside a filter chain is no bean, so the start cannot find it.
   *
   * @param seen the request's attribute {@link Jwts#CHECKED}
   */
  Optional<String> unchecked(Principal caller, Object seen) {
    if (allowsCustomDecoder || !(caller instanceof Authentication authentication)) {
      return Optional.empty();
    }
    // A converter of the application may keep the token in either place.
    Optional<String> token =
        Stream.of(authentication.getCredentials(), authentication.getPrincipal())
            .filter(Jwt.class::isInstance)
            .map(Jwt.class::cast)
            .filter(jwt -> issuer.equals(jwt.getClaimAsString("iss")))
            .map(Jwt::getTokenValue)
            .filter(value -> !value.equals(seen))
            .findFirst();
    if (token.isPresent() && hasWarned.compareAndSet(false, true)) {
      LOG.warn(
          "A filter chain has accepted a token of "
              + issuer
              + " without the starter's decoder, so the starter verifies such tokens again. The usual cause is `decoder(...)`, `jwkSetUri(...)` or `authenticationManagerResolver(...)`. "
              + REMEDY);
    }
    return token;
  }
}
