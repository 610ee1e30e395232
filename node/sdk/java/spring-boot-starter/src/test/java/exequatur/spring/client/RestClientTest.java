package exequatur.spring.client;

import static org.springframework.security.config.Customizer.withDefaults;
import static org.springframework.security.oauth2.client.web.client.RequestAttributeClientRegistrationIdResolver.clientRegistrationId;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.http.ResponseEntity;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.oauth2.client.web.client.OAuth2ClientHttpRequestInterceptor;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

class RestClientTest extends ClientContract {
  @Override
  SpringApplicationBuilder application() {
    return new SpringApplicationBuilder(Security.class, Calls.class)
        .web(WebApplicationType.SERVLET);
  }

  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class Security {
    @Bean
    SecurityFilterChain chain(HttpSecurity http) throws Exception {
      return http.authorizeHttpRequests(requests ->
              requests.requestMatchers("/call/*").authenticated().anyRequest().permitAll())
          .oauth2ResourceServer(server -> server.jwt(withDefaults()))
          .oauth2Login(withDefaults())
          .build();
    }
  }

  @RestController
  static class Calls {
    private final RestClient service;

    Calls(OAuth2ClientHttpRequestInterceptor tokens, @Value("${service}") String url) {
      service = RestClient.builder().baseUrl(url).requestInterceptor(tokens).build();
    }

    @GetMapping({"/call/{id}", "/open/{id}"})
    ResponseEntity<String> call(@PathVariable String id) {
      return service
          .get()
          .attributes(clientRegistrationId(id))
          .exchange((request, answer) ->
              ResponseEntity.status(answer.getStatusCode()).body(answer.bodyTo(String.class)));
    }
  }
}
