package example;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.core.Ordered;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.core.authority.AuthorityUtils;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.server.resource.authentication.JwtAuthenticationToken;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.CrossOrigin;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** A service that needs Keycloak's realm role `reader`, and passes its token on to `invoices`. */
@SpringBootApplication
@RestController
public class Orders {
  private final RestClient api = RestClient.create("https://api.example");

  public static void main(String[] args) {
    SpringApplication.run(Orders.class, args);
  }

  @CrossOrigin("https://app.example")
  @GetMapping("/orders/")
  public Map<String, Object> orders(@AuthenticationPrincipal Jwt token) {
    Map<?, ?> invoices =
        api.get()
            .uri("/invoices/")
            .headers(headers -> headers.setBearerAuth(token.getTokenValue()))
            .retrieve()
            .body(Map.class);
    return Map.of(
        "iss", token.getClaimAsString("iss"),
        "sub", token.getSubject(),
        "azp", token.getClaimAsString("azp"),
        "invoices", invoices);
  }

  @Bean
  SecurityFilterChain security(HttpSecurity http) throws Exception {
    return http.cors(Customizer.withDefaults())
        .authorizeHttpRequests(requests -> requests.anyRequest().hasAuthority("reader"))
        .oauth2ResourceServer(
            server -> server.jwt(jwt -> jwt.jwtAuthenticationConverter(Orders::withRealmRoles)))
        .build();
  }

  private static JwtAuthenticationToken withRealmRoles(Jwt token) {
    Map<String, Object> access = token.getClaimAsMap("realm_access");
    List<GrantedAuthority> authorities = List.of();
    if (access != null && access.get("roles") instanceof List<?> roles) {
      authorities = AuthorityUtils.createAuthorityList(roles.toArray(String[]::new));
    }
    return new JwtAuthenticationToken(token, authorities);
  }

  /** Prints all headers, so that the trial sees what has reached the service. */
  @Bean
  FilterRegistrationBean<Filter> log() {
    Filter filter =
        (request, response, chain) -> {
          var http = (HttpServletRequest) request;
          var line = new StringBuilder("request " + http.getRequestURI());
          for (String name : Collections.list(http.getHeaderNames())) {
            line.append(" " + name + ": " + Collections.list(http.getHeaders(name)));
          }
          System.out.println(line);
          chain.doFilter(request, response);
        };
    var registration = new FilterRegistrationBean<>(filter);
    registration.setOrder(Ordered.HIGHEST_PRECEDENCE);
    return registration;
  }
}
