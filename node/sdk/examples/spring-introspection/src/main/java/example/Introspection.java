package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.net.URLEncoder;
import java.time.Duration;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.http.client.support.BasicAuthenticationInterceptor;
import org.springframework.security.authentication.AuthenticationServiceException;
import org.springframework.security.config.ObjectPostProcessor;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.AuthenticationException;
import org.springframework.security.oauth2.core.OAuth2AccessToken;
import org.springframework.security.oauth2.core.OAuth2AccessToken.TokenType;
import org.springframework.security.oauth2.core.OAuth2AuthenticatedPrincipal;
import org.springframework.security.oauth2.server.resource.InvalidBearerTokenException;
import org.springframework.security.oauth2.server.resource.authentication.BearerTokenAuthentication;
import org.springframework.security.oauth2.server.resource.introspection.OpaqueTokenIntrospector;
import org.springframework.security.oauth2.server.resource.introspection.SpringOpaqueTokenIntrospector;
import org.springframework.security.oauth2.server.resource.web.BearerTokenAuthenticationEntryPoint;
import org.springframework.security.oauth2.server.resource.web.authentication.BearerTokenAuthenticationFilter;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.util.Assert;
import org.springframework.web.client.RestTemplate;

/** Adds what Spring's introspection lacks: a time limit, a check for bound tokens, and 503. */
@Configuration
class Introspection {
  private static final Log LOG = LogFactory.getLog(Introspection.class);
  private static final String SETTINGS = "spring.security.oauth2.resourceserver.opaquetoken";

  @Bean
  OpaqueTokenIntrospector introspector(
      @Value("${" + SETTINGS + ".introspection-uri}") String uri,
      @Value("${" + SETTINGS + ".client-id}") String clientId,
      @Value("${" + SETTINGS + ".client-secret}") String secret) {
    // Spring checks no audience. With this parameter, the region does.
    Assert.isTrue(
        uri.contains("?resource="),
        "introspection-uri lacks ?resource=: take it from `exequatur config export spring`");
    // Spring has no time limit, and a silent region would occupy all threads.
    var connections = new SimpleClientHttpRequestFactory();
    connections.setConnectTimeout(Duration.ofSeconds(3));
    connections.setReadTimeout(Duration.ofSeconds(15));
    var http = new RestTemplate(connections);
    // The region decodes both (RFC 6749 section 2.3.1).
    var credentials =
        new BasicAuthenticationInterceptor(
            URLEncoder.encode(clientId, UTF_8), URLEncoder.encode(secret, UTF_8));
    http.getInterceptors().add(credentials);
    return new SpringOpaqueTokenIntrospector(uri, http);
  }

  @Bean
  SecurityFilterChain filterChain(HttpSecurity http) throws Exception {
    var failures =
        new ObjectPostProcessor<BearerTokenAuthenticationFilter>() {
          @Override
          public <F extends BearerTokenAuthenticationFilter> F postProcess(F filter) {
            filter.setAuthenticationFailureHandler(Introspection::refuse);
            return filter;
          }
        };
    return http.authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
        .oauth2ResourceServer(server ->
            server
                .opaqueToken(opaque -> opaque.authenticationConverter(this::authenticate))
                .withObjectPostProcessor(failures))
        .build();
  }

  private Authentication authenticate(String token, OAuth2AuthenticatedPrincipal caller) {
    // The region does not see the request, so it cannot check that the sender has the key.
    if (caller.getAttribute("cnf") != null) {
      throw new InvalidBearerTokenException("The token is bound to a key");
    }
    var access =
        new OAuth2AccessToken(
            TokenType.BEARER, token, caller.getAttribute("iat"), caller.getAttribute("exp"));
    return new BearerTokenAuthentication(caller, access, caller.getAuthorities());
  }

  /** Spring would answer an outage with 401, and clients would discard their valid tokens. */
  private static void refuse(
      HttpServletRequest request, HttpServletResponse response, AuthenticationException cause) {
    if (cause instanceof AuthenticationServiceException) {
      LOG.warn("Cannot introspect a token: " + cause.getMessage());
      response.setStatus(HttpServletResponse.SC_SERVICE_UNAVAILABLE);
      response.setHeader("Retry-After", "2");
    } else {
      new BearerTokenAuthenticationEntryPoint().commence(request, response, cause);
    }
  }
}
