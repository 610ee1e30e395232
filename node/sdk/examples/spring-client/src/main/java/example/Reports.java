package example;

import static org.springframework.security.oauth2.client.web.client.RequestAttributeClientRegistrationIdResolver.clientRegistrationId;

import java.net.URI;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.oauth2.client.AuthorizedClientServiceOAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.ClientCredentialsOAuth2AuthorizedClientProvider;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientService;
import org.springframework.security.oauth2.client.endpoint.RestClientClientCredentialsTokenResponseClient;
import org.springframework.security.oauth2.client.registration.ClientRegistrationRepository;
import org.springframework.security.oauth2.client.web.client.OAuth2ClientHttpRequestInterceptor;
import org.springframework.security.oauth2.core.OAuth2AuthorizationException;
import org.springframework.web.client.RestClient;

/**
 * A job that calls services with tokens of its own, and uses no library of Exequatur. Each argument
 * is {@code REGISTRATION=URL}. It prints the status of each call, or why it got no token.
 */
@SpringBootApplication
public class Reports {
  public static void main(String[] args) {
    System.exit(SpringApplication.exit(SpringApplication.run(Reports.class, args)));
  }

  @Bean
  RestClient services(
      ClientRegistrationRepository registrations,
      OAuth2AuthorizedClientService store,
      Assertions assertions) {
    var region = new RestClientClientCredentialsTokenResponseClient();
    region.addParametersConverter(assertions);
    var provider = new ClientCredentialsOAuth2AuthorizedClientProvider();
    provider.setAccessTokenResponseClient(region);
    var manager = new AuthorizedClientServiceOAuth2AuthorizedClientManager(registrations, store);
    manager.setAuthorizedClientProvider(provider);

    var interceptor = new OAuth2ClientHttpRequestInterceptor(manager);
    // Without this, Spring sends a refused token again until it expires.
    interceptor.setAuthorizationFailureHandler(
        OAuth2ClientHttpRequestInterceptor.authorizationFailureHandler(store));
    return RestClient.builder().requestInterceptor(interceptor).build();
  }

  @Bean
  ApplicationRunner calls(RestClient services) {
    return arguments -> {
      for (String call : arguments.getNonOptionArgs()) {
        String[] parts = call.split("=", 2);
        System.out.println(call + ": " + get(services, parts[0], URI.create(parts[1])));
      }
    };
  }

  private static String get(RestClient services, String registration, URI url) {
    try {
      return services
          .get()
          .uri(url)
          .attributes(clientRegistrationId(registration))
          .exchange((request, response) -> Integer.toString(response.getStatusCode().value()));
    } catch (OAuth2AuthorizationException refusal) {
      return "no token: " + refusal.getError();
    }
  }
}
