package exequatur.spring.service;

import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Verifier;
import java.util.Optional;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.Ordered;
import org.springframework.http.HttpStatus;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.web.server.ServerWebExchange;
import org.springframework.web.server.WebFilter;
import org.springframework.web.server.WebFilterChain;
import reactor.core.publisher.Mono;

/** The beans of a WebFlux application. They mirror those of {@link ServletConfiguration}. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.REACTIVE)
class ReactiveConfiguration {
  @Bean
  UnavailableFilter exequaturUnavailableWebFilter() {
    return new UnavailableFilter();
  }

  @Bean
  GuardFilter exequaturGuardWebFilter(DecoderGuard guard, Verifier verifier) {
    return new GuardFilter(guard, verifier);
  }

  private static Mono<Void> refuse(ServerHttpResponse answer, RefusalException refusal) {
    answer.setStatusCode(HttpStatus.valueOf(refusal.status()));
    refusal.headers().forEach(answer.getHeaders()::set);
    return answer.setComplete();
  }

  static final class UnavailableFilter implements WebFilter, Ordered {
    @Override
    public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
      return chain
          .filter(exchange)
          .onErrorResume(error -> {
            Optional<RefusalException> refusal = RegionUnavailableException.find(error);
            ServerHttpResponse answer = exchange.getResponse();
            if (refusal.isEmpty() || answer.isCommitted()) {
              return Mono.error(error);
            }
            return refuse(answer, refusal.get());
          });
    }

    @Override
    public int getOrder() {
      return ExequaturServiceAutoConfiguration.SECURITY_ORDER - 1;
    }
  }

  record GuardFilter(DecoderGuard guard, Verifier verifier) implements WebFilter, Ordered {
    @Override
    public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
      return exchange
          .getPrincipal()
          .flatMap(caller ->
              Mono.justOrEmpty(guard.unchecked(caller, exchange.getAttribute(Jwts.CHECKED))))
          .flatMap(token -> ExequaturReactiveJwtDecoder.verify(verifier, token, exchange))
          .thenReturn(true)
          .onErrorResume(
              RefusalException.class,
              refusal -> refuse(exchange.getResponse(), refusal).thenReturn(false))
          .flatMap(mayPass -> mayPass ? chain.filter(exchange) : Mono.empty());
    }

    @Override
    public int getOrder() {
      return ExequaturServiceAutoConfiguration.SECURITY_ORDER + 1;
    }
  }
}
