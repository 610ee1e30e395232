package exequatur.spring.client;

import exequatur.sdk.client.GlobalToken;
import exequatur.spring.client.Registrations.Regional;
import java.util.Map;
import java.util.Optional;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.OAuth2AuthorizationContext;
import org.springframework.security.oauth2.client.OAuth2AuthorizeRequest;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.ReactiveOAuth2AuthorizationFailureHandler;
import org.springframework.security.oauth2.client.ReactiveOAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.ReactiveOAuth2AuthorizedClientProvider;
import org.springframework.security.oauth2.client.registration.ClientRegistration;
import org.springframework.security.oauth2.client.registration.ReactiveClientRegistrationRepository;
import org.springframework.security.oauth2.core.OAuth2AuthorizationException;
import reactor.core.publisher.Mono;

/**
 * The reactive twin of {@link ExequaturOAuth2AuthorizedClientProvider}. For registrations that
 * belong to a region it emits a token or a {@link RegionalTokenException}. It blocks no thread.
 */
public final class ExequaturReactiveOAuth2AuthorizedClientProvider
    implements ReactiveOAuth2AuthorizedClientProvider, ReactiveOAuth2AuthorizationFailureHandler {
  private final Registrations registrations;
  private final ObjectProvider<ReactiveClientRegistrationRepository> repository;
  private final ObjectProvider<ReactiveOAuth2AuthorizedClientManager> manager;

  ExequaturReactiveOAuth2AuthorizedClientProvider(
      Registrations registrations,
      ObjectProvider<ReactiveClientRegistrationRepository> repository,
      ObjectProvider<ReactiveOAuth2AuthorizedClientManager> manager) {
    this.registrations = registrations;
    this.repository = repository;
    this.manager = manager;
  }

  @Override
  public Mono<OAuth2AuthorizedClient> authorize(OAuth2AuthorizationContext context) {
    return regional(Mono.just(context.getClientRegistration()))
        .flatMap(regional ->
            authorize(regional, context.getPrincipal(), context.getAttributes(), this::askManager));
  }

  /**
   * Answers a request to a manager. Other registrations, and logins, are left to {@code spring}.
   */
  Mono<OAuth2AuthorizedClient> authorize(
      OAuth2AuthorizeRequest request, ReactiveOAuth2AuthorizedClientManager spring) {
    String id = request.getClientRegistrationId();
    OAuth2AuthorizedClient earlier = request.getAuthorizedClient();
    return regional(earlier != null ? Mono.just(earlier.getClientRegistration()) : lookUp(id))
        .flatMap(regional ->
            authorize(regional, request.getPrincipal(), request.getAttributes(), spring))
        .switchIfEmpty(Mono.defer(() -> spring.authorize(request)))
        .switchIfEmpty(
            needsToken(id)
                .flatMap(isNeeded ->
                    isNeeded ? Mono.error(RegionalTokenException.notExchanged(id)) : Mono.empty()));
  }

  private Mono<OAuth2AuthorizedClient> authorize(
      Regional regional,
      Authentication principal,
      Map<String, Object> attributes,
      ReactiveOAuth2AuthorizedClientManager logins) {
    return person(regional, principal, attributes, logins)
        .flatMap(person -> Mono.fromFuture(regional.authorize(principal, person.orElse(null))));
  }

  @Override
  public Mono<Void> onAuthorizationFailure(
      OAuth2AuthorizationException failure,
      Authentication principal,
      Map<String, Object> attributes) {
    Optional<String> id = ExequaturOAuth2AuthorizedClientProvider.refusedRegistration(failure);
    return regional(Mono.justOrEmpty(id).flatMap(this::lookUp))
        .flatMap(regional ->
            person(regional, principal, attributes, this::askManager)
                .doOnNext(
                    person -> regional.client().refused(regional.service(), person.orElse(null))))
        // The login has ended meanwhile, so no caller can ask for its token again.
        .onErrorComplete(RegionalTokenException.class)
        .then();
  }

  /** Emits whether a request must fail if this registration has no token. */
  Mono<Boolean> needsToken(String id) {
    return lookUp(id).singleOptional().map(found -> registrations.needsToken(found.orElse(null)));
  }

  private Mono<Optional<GlobalToken>> person(
      Regional regional,
      Authentication principal,
      Map<String, Object> attributes,
      ReactiveOAuth2AuthorizedClientManager logins) {
    if (!regional.isForPerson()) {
      return Mono.just(Optional.empty());
    }
    GlobalTokens tokens = registrations.globalTokens;
    Optional<OAuth2AuthorizeRequest> request = tokens.loginRequest(principal, attributes);
    if (request.isEmpty()) {
      return Mono.fromSupplier(() -> Optional.of(tokens.of(principal)));
    }
    return logins
        .authorize(request.get())
        .onErrorMap(OAuth2AuthorizationException.class, RegionalTokenException::ofLogin)
        .switchIfEmpty(Mono.error(RegionalTokenException::notLoggedIn))
        .map(login -> Optional.of(tokens.ofLogin(principal, login)));
  }

  private Mono<Regional> regional(Mono<ClientRegistration> registration) {
    return registration.flatMap(found -> Mono.justOrEmpty(registrations.find(found)));
  }

  private Mono<OAuth2AuthorizedClient> askManager(OAuth2AuthorizeRequest request) {
    return manager.getObject().authorize(request);
  }

  private Mono<ClientRegistration> lookUp(String id) {
    return Mono.fromSupplier(repository::getIfAvailable)
        .flatMap(known -> known.findByRegistrationId(id));
  }
}
