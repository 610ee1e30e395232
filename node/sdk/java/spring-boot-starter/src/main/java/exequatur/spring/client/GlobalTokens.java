package exequatur.spring.client;

import exequatur.sdk.client.GlobalToken;
import exequatur.spring.client.ExequaturClientProperties.LoginToken;
import java.util.Map;
import java.util.Optional;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.OAuth2AuthorizeRequest;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken;
import org.springframework.security.oauth2.core.OAuth2AuthenticatedPrincipal;
import org.springframework.security.oauth2.core.OAuth2Token;
import org.springframework.security.oauth2.core.oidc.user.OidcUser;

/** Finds the global token of an authentication. */
record GlobalTokens(LoginToken loginToken) {
  /**
   * Returns the request for the access token of a login, if that is the global token. Spring keeps
   * it apart from the authentication, and may have to refresh it.
   */
  Optional<OAuth2AuthorizeRequest> loginRequest(
      Authentication principal, Map<String, Object> attributes) {
    if (loginToken != LoginToken.ACCESS_TOKEN
        || !(principal instanceof OAuth2AuthenticationToken login)) {
      return Optional.empty();
    }
    return Optional.of(
        OAuth2AuthorizeRequest.withClientRegistrationId(login.getAuthorizedClientRegistrationId())
            .principal(principal)
            .attributes(all -> all.putAll(attributes))
            .build());
  }

  /** Returns the global token from the answer to a {@link #loginRequest}. */
  GlobalToken ofLogin(Authentication principal, OAuth2AuthorizedClient login) {
    return withClaims(login.getAccessToken(), principal);
  }

  /**
   * Returns the global token that the authentication itself contains.
   *
   * @throws RegionalTokenException if there is none
   */
  GlobalToken of(Authentication principal) {
    if (loginToken == LoginToken.ID_TOKEN && principal.getPrincipal() instanceof OidcUser user) {
      return GlobalToken.idToken(user.getIdToken().getTokenValue());
    }
    if (principal.getCredentials() instanceof OAuth2Token token) {
      return withClaims(token, principal);
    }
    if (principal.getPrincipal() instanceof OAuth2Token token) {
      return withClaims(token, principal);
    }
    throw RegionalTokenException.notLoggedIn();
  }

  /** An opaque token needs the claims of the ID token, or those of its introspection. */
  private static GlobalToken withClaims(OAuth2Token token, Authentication principal) {
    GlobalToken global = GlobalToken.accessToken(token.getTokenValue());
    return principal.getPrincipal() instanceof OAuth2AuthenticatedPrincipal user
        ? global.withClaims(user.getAttributes())
        : global;
  }
}
