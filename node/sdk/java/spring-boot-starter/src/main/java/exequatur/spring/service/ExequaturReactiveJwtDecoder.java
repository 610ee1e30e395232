package exequatur.spring.service;

import exequatur.sdk.verify.Access;
import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Request;
import exequatur.sdk.verify.Verifier;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.springframework.http.server.reactive.ServerHttpRequest;
import org.springframework.http.server.reactive.SslInfo;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/**
 * Does for WebFlux what {@link ExequaturJwtDecoder} does. It never blocks.
 *
 * <p>It reads the current request from Reactor's context, where Spring Security puts it. Without
 * one, it refuses bound tokens.
 */
public final class ExequaturReactiveJwtDecoder implements ReactiveJwtDecoder {
  private final Verifier verifier;
  private final Jwts jwts;

  /** Creates a decoder that applies the validators after the verifier has accepted a token. */
  public ExequaturReactiveJwtDecoder(
      Verifier verifier, List<OAuth2TokenValidator<Jwt>> validators) {
    this.verifier = verifier;
    jwts = new Jwts(validators);
  }

  @Override
  public Mono<Jwt> decode(String token) {
    return Mono.deferContextual(
            context -> verify(verifier, token, context.getOrDefault(ServerWebExchange.class, null)))
        .onErrorMap(RefusalException.class, Jwts::exception)
        .map(access -> jwts.accept(token, access));
  }

  /** Verifies a token of a request, which may be null. It fails with a RefusalException. */
  static Mono<Access> verify(Verifier verifier, String token, ServerWebExchange exchange) {
    CompletableFuture<Access> answer =
        verifier.verifyAsync(exchange == null ? Request.bearer(token) : request(token, exchange));
    // After a wait, the application's code must not run on the verifier's threads.
    Mono<Access> access =
        answer.isDone()
            ? Mono.fromFuture(answer)
            : Mono.fromFuture(answer).publishOn(Schedulers.parallel());
    return exchange == null
        ? access
        : access.doOnNext(accepted -> exchange.getAttributes().put(Jwts.CHECKED, token));
  }

  private static Request request(String token, ServerWebExchange exchange) {
    ServerHttpRequest request = exchange.getRequest();
    SslInfo tls = request.getSslInfo();
    return Jwts.request(
        token,
        request.getMethod().name(),
        request.getURI().getRawPath(),
        name -> values(request, name),
        tls == null ? null : tls.getPeerCertificates());
  }

  // `get` and `getOrEmpty` of `HttpHeaders` have other signatures in Spring 6 than in 7.
  private static List<String> values(ServerHttpRequest request, String name) {
    return request.getHeaders().headerSet().stream()
        .filter(header -> header.getKey().equalsIgnoreCase(name))
        .flatMap(header -> header.getValue().stream())
        .toList();
  }
}
