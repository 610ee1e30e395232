package exequatur.spring.client;

import exequatur.sdk.client.Client;
import exequatur.sdk.client.Token;
import java.util.List;
import java.util.Set;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.registration.ClientRegistration;
import org.springframework.security.oauth2.core.OAuth2AccessToken;
import org.springframework.util.StringUtils;

/** A regional token in Spring's form, which a gateway can report as refused. */
final class RegionalAuthorizedClient extends OAuth2AuthorizedClient {
  private static final long serialVersionUID = 1L;

  private final transient Runnable refusal;

  RegionalAuthorizedClient(
      ClientRegistration registration, String principalName, Client client, Token token) {
    super(
        registration,
        // A token need not have the claim from which Spring takes the name.
        StringUtils.hasText(principalName) ? principalName : "unnamed",
        new OAuth2AccessToken(
            OAuth2AccessToken.TokenType.BEARER,
            token.value(),
            null,
            token.expiresAt(),
            token.scope().map(RegionalAuthorizedClient::split).orElse(registration.getScopes())));
    refusal = () -> client.refused(token);
  }

  private static Set<String> split(String scope) {
    return Set.copyOf(List.of(StringUtils.tokenizeToStringArray(scope, " ")));
  }

  /** Reports that the service has answered with 401, if the token is a regional one. */
  static void refused(OAuth2AuthorizedClient authorized) {
    if (authorized instanceof RegionalAuthorizedClient regional && regional.refusal != null) {
      regional.refusal.run();
    }
  }
}
