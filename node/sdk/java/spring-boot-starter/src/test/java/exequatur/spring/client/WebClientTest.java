package exequatur.spring.client;

import static org.springframework.security.config.Customizer.withDefaults;
import static org.springframework.security.oauth2.client.web.reactive.function.client.ServerOAuth2AuthorizedClientExchangeFilterFunction.clientRegistrationId;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.http.ResponseEntity;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.oauth2.client.web.reactive.function.client.ServerOAuth2AuthorizedClientExchangeFilterFunction;
import org.springframework.security.web.server.SecurityWebFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.reactive.function.client.WebClient;
import reactor.core.publisher.Mono;

class WebClientTest extends ClientContract {
  @Override
  SpringApplicationBuilder application() {
    return new SpringApplicationBuilder(Security.class, Calls.class)
        .web(WebApplicationType.REACTIVE);
  }

  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class Security {
    @Bean
    SecurityWebFilterChain chain(ServerHttpSecurity http) {
      return http.authorizeExchange(requests ->
              requests.pathMatchers("/call/*").authenticated().anyExchange().permitAll())
          .oauth2ResourceServer(server -> server.jwt(withDefaults()))
          .oauth2Login(withDefaults())
          .build();
    }
  }

  @RestController
  static class Calls {
    private final WebClient service;

    Calls(
        ServerOAuth2AuthorizedClientExchangeFilterFunction tokens,
        @Value("${service}") String url) {
      service = WebClient.builder().baseUrl(url).filter(tokens).build();
    }

    @GetMapping({"/call/{id}", "/open/{id}"})
    Mono<ResponseEntity<String>> call(@PathVariable String id) {
      return service
          .get()
          .attributes(clientRegistrationId(id))
          .exchangeToMono(answer -> answer.toEntity(String.class));
    }
  }
}
