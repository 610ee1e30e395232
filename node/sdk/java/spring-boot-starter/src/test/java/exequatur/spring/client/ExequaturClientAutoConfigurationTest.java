package exequatur.spring.client;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import exequatur.sdk.client.Attempt;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Configuration;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.ClientAuthorizationException;
import org.springframework.security.oauth2.client.OAuth2AuthorizationContext;
import org.springframework.security.oauth2.client.OAuth2AuthorizationFailureHandler;
import org.springframework.security.oauth2.client.OAuth2AuthorizeRequest;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientProvider;
import org.springframework.security.oauth2.client.ReactiveOAuth2AuthorizedClientProvider;
import org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken;
import org.springframework.security.oauth2.core.OAuth2AccessToken;
import org.springframework.security.oauth2.core.OAuth2Error;
import org.springframework.security.oauth2.core.oidc.OidcIdToken;
import org.springframework.security.oauth2.core.oidc.user.DefaultOidcUser;

/** The properties, in an application without a web server. */
class ExequaturClientAutoConfigurationTest {
  private World world;

  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class Application {}

  @BeforeEach
  void start(@TempDir Path folder) throws Exception {
    world = new World(folder);
  }

  @AfterEach
  void stop() {
    world.close();
  }

  private ApplicationContextRunner runner(String... more) {
    return new ApplicationContextRunner()
        .withUserConfiguration(Application.class)
        .withPropertyValues(world.properties(more));
  }

  private Authentication bearer(String home) {
    return new TestingAuthenticationToken(
        "ada",
        new OAuth2AccessToken(
            OAuth2AccessToken.TokenType.BEARER, world.globalToken(home), null, null));
  }

  private static OAuth2AuthorizedClient authorize(
      ApplicationContext context, String id, Authentication principal) {
    return context
        .getBean(OAuth2AuthorizedClientManager.class)
        .authorize(
            OAuth2AuthorizeRequest.withClientRegistrationId(id).principal(principal).build());
  }

  private static String value(OAuth2AuthorizedClient authorized) {
    return authorized.getAccessToken().getTokenValue();
  }

  @Test
  void itIsOffWithoutAPropertyAndFailsWithoutTheFile() {
    ApplicationContextRunner runner =
        new ApplicationContextRunner()
            .withConfiguration(AutoConfigurations.of(ExequaturClientAutoConfiguration.class));
    runner.run(context -> assertThat(context).hasNotFailed().doesNotHaveBean(Registrations.class));
    runner
        .withPropertyValues("exequatur.client.login-token=id-token")
        .run(context ->
            assertThat(context)
                .getFailure()
                .hasStackTraceContaining("`exequatur.client.federation` is not set"));
  }

  @Test
  void aMistakeStopsTheStart() {
    Map.of(
            "exequatur.client.federaton=x",
            "federaton",
            "spring.security.oauth2.resourceserver.jwt.issuer-uri=" + world.url("/idp"),
            "exequatur.service.enabled=false",
            "spring.security.oauth2.client.provider.other.issuer-uri=" + world.url("/eu/"),
            "Write `" + world.url("/eu") + "`",
            "spring.security.oauth2.client.provider.other.token-uri=" + world.url("/eu//token"),
            "Write `" + world.url("/eu/token") + "`",
            "exequatur.client.regions.uk.client-secret=x",
            "has `uk`, but the regions",
            "exequatur.client.registrations.foreign.resource=x",
            "has [foreign], but no such registration")
        .forEach((property, says) ->
            runner(property)
                .run(context -> assertThat(context).getFailure().hasStackTraceContaining(says)));
  }

  @Test
  void aJobNeedsNeitherReactorNorServlets() {
    List<Attempt> seen = new CopyOnWriteArrayList<>();
    runner()
        .withClassLoader(
            new FilteredClassLoader(
                "reactor", "org.springframework.web.reactive", "jakarta.servlet"))
        .withBean(ExequaturClientCustomizer.class, () -> builder -> builder.observe(seen::add))
        .run(context ->
            assertThat(value(authorize(context, "job", bearer("us")))).startsWith("eu-"));
    assertThat(seen).extracting(Attempt::client).containsExactly("job");
  }

  @Test
  void aTokenIsDroppedOutsideARequestToo() {
    runner()
        .run(context -> {
          Authentication person = bearer("eu");
          for (String id : List.of("orders", "job")) {
            String first = value(authorize(context, id, person));
            context
                .getBean(OAuth2AuthorizationFailureHandler.class)
                .onAuthorizationFailure(
                    new ClientAuthorizationException(new OAuth2Error("invalid_token"), id),
                    person,
                    Map.of());
            assertThat(value(authorize(context, id, person))).isNotEqualTo(first);
          }
        });
  }

  @Test
  void theOptionsReachTheRegions() {
    runner("exequatur.client.registrations.orders.in-home-region=true")
        .run(context -> {
          assertThat(value(authorize(context, "orders", bearer("us")))).startsWith("us-");
          assertThat(value(authorize(context, "orders", bearer("eu")))).startsWith("eu-");
        });
  }

  @Test
  void theIdTokenOfALoginCanBeTheGlobalToken() {
    String text = world.globalToken("us");
    OidcIdToken token = new OidcIdToken(text, Instant.EPOCH, Instant.MAX, Map.of("sub", "ada"));
    Authentication login =
        new OAuth2AuthenticationToken(new DefaultOidcUser(List.of(), token), List.of(), "idp");
    runner(
            "exequatur.client.login-token=id-token",
            "exequatur.client.registrations.orders.purpose=support")
        .run(context -> authorize(context, "orders", login));
    Map<String, String> form = world.at("/us/token").get(0).form();
    assertThat(form)
        .containsEntry("subject_token", text)
        .containsEntry("subject_token_type", "urn:ietf:params:oauth:token-type:id_token");
    assertThat(form.get("authorization_details")).contains("support");
  }

  @Test
  void theApplicationsOwnManagerIsWrappedToo() {
    runner("exequatur.client.registrations.job.enabled=false")
        .withBean(OAuth2AuthorizedClientManager.class, () -> request -> null)
        .run(context -> {
          assertThat(value(authorize(context, "orders", bearer("eu")))).startsWith("eu-");
          assertThat(authorize(context, "job", bearer("eu"))).isNull();
          assertThatThrownBy(() -> authorize(context, "foreign", bearer("eu")))
              .isInstanceOf(RegionalTokenException.class);
        });
  }

  @Test
  void theProvidersIgnoreWhatSpringHasStoredUnderTheUsersName() {
    runner()
        .run(context -> {
          OAuth2AuthorizedClient earlier = authorize(context, "orders", bearer("eu"));
          OAuth2AuthorizationContext again =
              OAuth2AuthorizationContext.withAuthorizedClient(earlier)
                  .principal(bearer("eu"))
                  .build();
          String next =
              value(context.getBean(OAuth2AuthorizedClientProvider.class).authorize(again));
          assertThat(next).isNotEqualTo(value(earlier));
          assertThat(
                  value(
                      context
                          .getBean(ReactiveOAuth2AuthorizedClientProvider.class)
                          .authorize(again)
                          .block()))
              .isEqualTo(next);
        });
  }
}
