package exequatur.spring.client;

import static org.springframework.security.oauth2.client.web.reactive.function.client.ServletOAuth2AuthorizedClientExchangeFilterFunction.clientRegistrationId;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.http.ResponseEntity;
import org.springframework.security.oauth2.client.web.reactive.function.client.ServletOAuth2AuthorizedClientExchangeFilterFunction;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.reactive.function.client.WebClient;

class ServletWebClientTest extends ClientContract {
  @Override
  SpringApplicationBuilder application() {
    return new SpringApplicationBuilder(RestClientTest.Security.class, Calls.class)
        .web(WebApplicationType.SERVLET);
  }

  @RestController
  static class Calls {
    private final WebClient service;

    Calls(
        ServletOAuth2AuthorizedClientExchangeFilterFunction tokens,
        @Value("${service}") String url) {
      service = WebClient.builder().baseUrl(url).apply(tokens.oauth2Configuration()).build();
    }

    @GetMapping({"/call/{id}", "/open/{id}"})
    ResponseEntity<String> call(@PathVariable String id) {
      return service
          .get()
          .attributes(clientRegistrationId(id))
          .exchangeToMono(answer -> answer.toEntity(String.class))
          .block();
    }
  }
}
