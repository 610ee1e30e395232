package exequatur.spring.service;

import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Verifier;
import java.util.Optional;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.Ordered;
import org.springframework.core.env.Environment;
import org.springframework.http.HttpStatus;
import org.springframework.http.server.reactive.ServerHttpResponse;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.oauth2.server.resource.authentication.ReactiveJwtAuthenticationConverter;
import org.springframework.security.oauth2.server.resource.authentication.ReactiveJwtGrantedAuthoritiesConverterAdapter;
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
  GuardFilter exequaturGuardWebFilter(DecoderGuard guard) {
    return new GuardFilter(guard);
  }

  static final class UnavailableFilter implements WebFilter, Ordered {
    @Override
    public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
      return chain
          .filter(exchange)
          .onErrorResume(
              error -> {
                Optional<RefusalException> refusal = RegionUnavailableException.find(error);
                ServerHttpResponse answer = exchange.getResponse();
                if (refusal.isEmpty() || answer.isCommitted()) {
                  return Mono.error(error);
                }
                answer.setStatusCode(HttpStatus.valueOf(refusal.get().status()));
                refusal.get().headers().forEach(answer.getHeaders()::set);
                return answer.setComplete();
              });
    }

    @Override
    public int getOrder() {
      return ExequaturServiceAutoConfiguration.SECURITY_ORDER - 1;
    }
  }

  record GuardFilter(DecoderGuard guard) implements WebFilter, Ordered {
    @Override
    public Mono<Void> filter(ServerWebExchange exchange, WebFilterChain chain) {
      if (exchange.getAttribute(Jwts.CHECKED) != null) {
        return chain.filter(exchange);
      }
      return exchange
          .getPrincipal()
          .doOnNext(guard::checkUnseen)
          .then(Mono.defer(() -> chain.filter(exchange)));
    }

    @Override
    public int getOrder() {
      return ExequaturServiceAutoConfiguration.SECURITY_ORDER + 1;
    }
  }
}
