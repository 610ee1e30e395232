package example;

import com.github.benmanes.caffeine.cache.AsyncCache;
import com.github.benmanes.caffeine.cache.Caffeine;
import com.github.benmanes.caffeine.cache.Expiry;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import org.springframework.cloud.gateway.filter.GatewayFilter;
import org.springframework.cloud.gateway.filter.GatewayFilterChain;
import org.springframework.cloud.gateway.filter.factory.AbstractGatewayFilterFactory;
import org.springframework.cloud.gateway.filter.factory.AbstractGatewayFilterFactory.NameConfig;
import org.springframework.http.HttpStatus;
import org.springframework.security.core.token.Sha512DigestUtils;
import org.springframework.security.oauth2.client.endpoint.TokenExchangeGrantRequest;
import org.springframework.security.oauth2.client.endpoint.WebClientReactiveTokenExchangeTokenResponseClient;
import org.springframework.security.oauth2.client.registration.ReactiveClientRegistrationRepository;
import org.springframework.security.oauth2.core.OAuth2AccessToken;
import org.springframework.security.oauth2.core.OAuth2AuthorizationException;
import org.springframework.security.oauth2.core.endpoint.OAuth2AccessTokenResponse;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.server.resource.authentication.JwtAuthenticationToken;
import org.springframework.stereotype.Component;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;

/**
 * The filter {@code ExchangeToken=REGISTRATION}. Unlike {@code TokenRelay}, it forwards a request
 * only after it has replaced the global token.
 */
@Component
class ExchangeTokenGatewayFilterFactory extends AbstractGatewayFilterFactory<NameConfig> {
  /** With the user's name as the key, a new login would get the token of the previous one. */
  private record Key(String registration, String hashOfGlobalToken) {}

  private final ReactiveClientRegistrationRepository registrations;
  private final WebClientReactiveTokenExchangeTokenResponseClient region =
      new WebClientReactiveTokenExchangeTokenResponseClient();
  private final AsyncCache<Key, OAuth2AccessToken> tokens =
      Caffeine.newBuilder()
          .maximumSize(100_000)
          .expireAfter(Expiry.creating((Key key, OAuth2AccessToken token) -> usableFor(token)))
          .buildAsync();

  ExchangeTokenGatewayFilterFactory(ReactiveClientRegistrationRepository registrations) {
    super(NameConfig.class);
    this.registrations = registrations;
  }

  private static Duration usableFor(OAuth2AccessToken token) {
    Duration rest = Duration.between(Instant.now(), token.getExpiresAt()).minusSeconds(10);
    return rest.isNegative() ? Duration.ZERO : rest;
  }

  @Override
  public List<String> shortcutFieldOrder() {
    return List.of(NAME_KEY);
  }

  @Override
  public GatewayFilter apply(NameConfig config) {
    return (call, chain) ->
        call.getPrincipal()
            .ofType(JwtAuthenticationToken.class)
            .switchIfEmpty(Mono.error(() -> new ResponseStatusException(HttpStatus.UNAUTHORIZED)))
            .flatMap(person -> forward(config.getName(), person.getToken(), call, chain));
  }

  private Mono<Void> forward(
      String registration, Jwt global, ServerWebExchange call, GatewayFilterChain chain) {
    var key = new Key(registration, Sha512DigestUtils.shaHex(global.getTokenValue()));
    var kept = tokens.get(key, (absent, executor) -> exchange(registration, global).toFuture());
    // A token that the service refuses was revoked, or can no longer be checked.
    call.getResponse()
        .beforeCommit(() -> {
          if (HttpStatus.UNAUTHORIZED.equals(call.getResponse().getStatusCode())) {
            tokens.asMap().remove(key, kept);
          }
          return Mono.empty();
        });
    // Other requests may wait for the same exchange, so a caller that leaves does not cancel it.
    return Mono.fromFuture(kept, true)
        .flatMap(token -> chain.filter(withToken(call, token.getTokenValue())));
  }

  private static ServerWebExchange withToken(ServerWebExchange call, String token) {
    return call.mutate().request(next -> next.headers(all -> all.setBearerAuth(token))).build();
  }

  private Mono<OAuth2AccessToken> exchange(String registration, Jwt global) {
    return registrations
        .findByRegistrationId(registration)
        .switchIfEmpty(
            Mono.error(() -> new IllegalStateException("no registration is named " + registration)))
        .flatMap(client ->
            region
                .getTokenResponse(new TokenExchangeGrantRequest(client, global, null))
                .timeout(Duration.ofSeconds(15))
                .onErrorMap(cause -> new ResponseStatusException(status(cause), null, cause)))
        .map(OAuth2AccessTokenResponse::getAccessToken);
  }

  private static HttpStatus status(Throwable cause) {
    if (!(cause instanceof OAuth2AuthorizationException refusal)) {
      return HttpStatus.SERVICE_UNAVAILABLE;
    }
    return switch (refusal.getError().getErrorCode()) {
      case "invalid_request", "invalid_grant" -> HttpStatus.UNAUTHORIZED;
      case "invalid_scope" -> HttpStatus.FORBIDDEN;
      case "temporarily_unavailable", "invalid_token_response" -> HttpStatus.SERVICE_UNAVAILABLE;
      default -> HttpStatus.INTERNAL_SERVER_ERROR;
    };
  }
}
