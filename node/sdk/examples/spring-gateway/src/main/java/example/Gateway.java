package example;

import static org.springframework.security.config.Customizer.withDefaults;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.web.server.SecurityWebFilterChain;

/** A gateway whose callers send global tokens. Its services get regional ones. */
@SpringBootApplication
public class Gateway {
  public static void main(String[] args) {
    SpringApplication.run(Gateway.class, args);
  }

  @Bean
  SecurityWebFilterChain filterChain(ServerHttpSecurity http) {
    return http.authorizeExchange(requests -> requests.anyExchange().authenticated())
        .oauth2ResourceServer(server -> server.jwt(withDefaults()))
        .build();
  }
}
