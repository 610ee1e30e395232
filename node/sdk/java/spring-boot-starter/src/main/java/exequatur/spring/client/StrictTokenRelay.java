package exequatur.spring.client;

import org.springframework.beans.factory.ObjectProvider;
import org.springframework.cloud.gateway.filter.GatewayFilter;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.factory.TokenRelayGatewayFilterFactory;
import org.springframework.http.HttpStatus;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.OAuth2AuthorizeRequest;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.ReactiveOAuth2AuthorizedClientManager;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/**
 * Replaces the filter {@code TokenRelay=ID} of Spring Cloud Gateway for WebFlux.
 *
 * <p>Gateway's filter forwards the request unchanged if it has no principal, or if the manager has
 * no token. The service then gets the caller's {@code Authorization}, which is the global token.
 * This filter forwards a request only after it has replaced that header.
 *
 * <p>No test of this module covers it. The trials of Spring Cloud Gateway in {@code make interop}
 * do.
 */
final class StrictTokenRelay extends TokenRelayGatewayFilterFactory {
  private final TokenRelayGatewayFilterFactory original;
  private final ObjectProvider<ReactiveOAuth2AuthorizedClientManager> manager;
  private final ExequaturReactiveOAuth2AuthorizedClientProvider provider;

  StrictTokenRelay(
      TokenRelayGatewayFilterFactory original,
      ObjectProvider<ReactiveOAuth2AuthorizedClientManager> manager,
      ExequaturReactiveOAuth2AuthorizedClientProvider provider) {
    super(manager);
    this.original = original;
    this.manager = manager;
    this.provider = provider;
  }

  @Override
  public String name() {
    return original.name();
  }

  @Override
  public GatewayFilter apply(NameConfig config) {
    GatewayFilter lenient = original.apply(config);
    String id = config == null ? null : config.getName();
    if (id == null) {
      return lenient;
    }
    return (exchange, chain) ->
        provider
            .needsToken(id)
            .flatMap(isNeeded ->
                isNeeded ? relay(id, exchange, chain) : lenient.filter(exchange, chain));
  }

  private Mono<Void> relay(String id, ServerWebExchange exchange, GatewayFilterChain chain) {
    return exchange
        .getPrincipal()
        .ofType(Authentication.class)
        .flatMap(principal ->
            manager
                .getObject()
                .authorize(
                    OAuth2AuthorizeRequest.withClientRegistrationId(id)
                        .principal(principal)
                        .attribute(ServerWebExchange.class.getName(), exchange)
                        .build()))
        .switchIfEmpty(Mono.error(RegionalTokenException::notLoggedIn))
        .flatMap(authorized -> forward(authorized, exchange, chain));
  }

  private static Mono<Void> forward(
      OAuth2AuthorizedClient authorized, ServerWebExchange exchange, GatewayFilterChain chain) {
    String token = authorized.getAccessToken().getTokenValue();
    // The caller may repeat its request as soon as it has the status, so the token goes before.
    exchange
        .getResponse()
        .beforeCommit(() -> {
          if (HttpStatus.UNAUTHORIZED.equals(exchange.getResponse().getStatusCode())) {
            RegionalAuthorizedClient.refused(authorized);
          }
          return Mono.empty();
        });
    return chain.filter(
        exchange
            .mutate()
            .request(request -> request.headers(all -> all.setBearerAuth(token)))
            .build());
  }
}
