package exequatur.spring.client;

import exequatur.sdk.client.GlobalToken;
import exequatur.spring.client.Registrations.Regional;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletionException;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.ClientAuthorizationException;
import org.springframework.security.oauth2.client.OAuth2AuthorizationContext;
import org.springframework.security.oauth2.client.OAuth2AuthorizationFailureHandler;
import org.springframework.security.oauth2.client.OAuth2AuthorizeRequest;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientProvider;
import org.springframework.security.oauth2.client.registration.ClientRegistration;
import org.springframework.security.oauth2.client.registration.ClientRegistrationRepository;
import org.springframework.security.oauth2.core.OAuth2AuthorizationException;
import org.springframework.security.oauth2.core.OAuth2ErrorCodes;

/**
 * Gets the tokens of registrations that belong to a region. For those it returns a token or throws
 * a {@link RegionalTokenException}, and never returns null.
 *
 * <p>Every {@link OAuth2AuthorizedClientManager} bean uses this bean. It is also the failure
 * handler that drops a token after 401: set it on interceptors and filter functions that you
 * create.
 */
public final class ExequaturOAuth2AuthorizedClientProvider
    implements OAuth2AuthorizedClientProvider, OAuth2AuthorizationFailureHandler {
  private final Registrations registrations;
  private final ObjectProvider<ClientRegistrationRepository> repository;
  private final ObjectProvider<OAuth2AuthorizedClientManager> manager;

  ExequaturOAuth2AuthorizedClientProvider(
      Registrations registrations,
      ObjectProvider<ClientRegistrationRepository> repository,
      ObjectProvider<OAuth2AuthorizedClientManager> manager) {
    this.registrations = registrations;
    this.repository = repository;
    this.manager = manager;
  }

  @Override
  public OAuth2AuthorizedClient authorize(OAuth2AuthorizationContext context) {
    // The context's authorized client is ignored: Spring has found it by the user's name, so it
    // may be that of another login.
    return registrations
        .find(context.getClientRegistration())
        .map(regional ->
            authorize(regional, context.getPrincipal(), context.getAttributes(), this::askManager))
        .orElse(null);
  }

  /**
   * Answers a request to a manager. Other registrations, and logins, are left to {@code spring}.
   */
  OAuth2AuthorizedClient authorize(
      OAuth2AuthorizeRequest request, OAuth2AuthorizedClientManager spring) {
    String id = request.getClientRegistrationId();
    OAuth2AuthorizedClient earlier = request.getAuthorizedClient();
    ClientRegistration registration =
        earlier != null ? earlier.getClientRegistration() : lookUp(id);
    Optional<Regional> regional = Optional.ofNullable(registration).flatMap(registrations::find);
    if (regional.isPresent()) {
      return authorize(regional.get(), request.getPrincipal(), request.getAttributes(), spring);
    }
    OAuth2AuthorizedClient authorized = spring.authorize(request);
    if (authorized == null && registrations.needsToken(registration)) {
      throw RegionalTokenException.notExchanged(id);
    }
    return authorized;
  }

  private OAuth2AuthorizedClient authorize(
      Regional regional,
      Authentication principal,
      Map<String, Object> attributes,
      OAuth2AuthorizedClientManager logins) {
    try {
      OAuth2AuthorizedClient token =
          regional.authorize(principal, person(regional, principal, attributes, logins)).join();
      RequestTokens.of(attributes).ifPresent(tokens -> tokens.add(token));
      return token;
    } catch (CompletionException e) {
      throw e.getCause() instanceof RuntimeException cause ? cause : e;
    }
  }

  @Override
  public void onAuthorizationFailure(
      OAuth2AuthorizationException failure,
      Authentication principal,
      Map<String, Object> attributes) {
    refusedRegistration(failure)
        .map(this::lookUp)
        .flatMap(registrations::find)
        .ifPresent(regional -> drop(regional, principal, attributes));
  }

  private void drop(Regional regional, Authentication principal, Map<String, Object> attributes) {
    String id = regional.registration().getRegistrationId();
    Optional<OAuth2AuthorizedClient> sent =
        RequestTokens.of(attributes).flatMap(tokens -> tokens.find(id, principal.getName()));
    if (sent.isPresent()) {
      RegionalAuthorizedClient.refused(sent.get());
      return;
    }
    try {
      regional
          .client()
          .refused(regional.service(), person(regional, principal, attributes, this::askManager));
    } catch (RegionalTokenException ignored) {
      // Without a global token, nothing says which token to drop.
    }
  }

  /** Returns the id of the registration whose token a service has answered with 401. */
  static Optional<String> refusedRegistration(OAuth2AuthorizationException failure) {
    return failure instanceof ClientAuthorizationException refusal
            && OAuth2ErrorCodes.INVALID_TOKEN.equals(refusal.getError().getErrorCode())
        ? Optional.of(refusal.getClientRegistrationId())
        : Optional.empty();
  }

  private GlobalToken person(
      Regional regional,
      Authentication principal,
      Map<String, Object> attributes,
      OAuth2AuthorizedClientManager logins) {
    if (!regional.isForPerson()) {
      return null;
    }
    GlobalTokens tokens = registrations.globalTokens;
    Optional<OAuth2AuthorizeRequest> request = tokens.loginRequest(principal, attributes);
    if (request.isEmpty()) {
      return tokens.of(principal);
    }
    try {
      return request
          .map(logins::authorize)
          .map(login -> tokens.ofLogin(principal, login))
          .orElseThrow(RegionalTokenException::notLoggedIn);
    } catch (OAuth2AuthorizationException e) {
      throw RegionalTokenException.ofLogin(e);
    }
  }

  private OAuth2AuthorizedClient askManager(OAuth2AuthorizeRequest request) {
    return manager.getObject().authorize(request);
  }

  private ClientRegistration lookUp(String id) {
    ClientRegistrationRepository known = repository.getIfAvailable();
    return known == null ? null : known.findByRegistrationId(id);
  }
}
