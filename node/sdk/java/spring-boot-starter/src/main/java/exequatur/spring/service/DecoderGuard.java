package exequatur.spring.service;

import java.security.Principal;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.security.oauth2.server.resource.authentication.JwtAuthenticationToken;

/** Tells the application if a decoder of its own has switched the checks off. */
final class DecoderGuard {
  private static final Log LOG = LogFactory.getLog(DecoderGuard.class);
  private static final String REMEDY =
      " Remove that decoder, and declare further checks as beans of `OAuth2TokenValidator<Jwt>`. Or let it call `ExequaturJwtDecoder`, `ExequaturReactiveJwtDecoder` or the bean `RevocationValidator`, and set `exequatur.custom-decoder=true`";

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
      throw new IllegalStateException(
          "the application's "
              + type.getSimpleName()
              + " "
              + List.of(beans.getBeanNamesForType(type))
              + " replaces the one that checks audience, revocations and stand-ins."
              + REMEDY);
    }
  }

  /**
   * Warns once of a request that the starter's decoder has not seen. A decoder inside a filter
   * chain is no bean, so the start cannot find it.
   */
  void checkUnseen(Principal caller) {
    if (!allowsCustomDecoder
        && caller instanceof JwtAuthenticationToken authentication
        && issuer.equals(authentication.getToken().getClaimAsString("iss"))
        && hasWarned.compareAndSet(false, true)) {
      LOG.warn(
          "A token of "
              + issuer
              + " was accepted without the starter's check of revocations. The usual cause is `decoder(...)` or `jwkSetUri(...)` in a filter chain."
              + REMEDY);
    }
  }
}
