package exequatur.spring.client;

import static org.assertj.core.api.Assertions.assertThat;

import exequatur.sdk.verify.testing.TestRegion;
import exequatur.spring.service.VerifierCustomizer;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Path;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;

/** A service that calls another one, and so has both of the starter's configurations. */
@Timeout(120)
class CallingServiceTest {
  private final TestRegion region = new TestRegion();
  private final HttpClient http =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  @ParameterizedTest
  @ValueSource(booleans = {false, true})
  void itVerifiesItsCallerAndPassesNoTokenOn(boolean isReactive, @TempDir Path folder)
      throws Exception {
    VerifierCustomizer customizer = builder -> builder.transport(region.transport());
    SpringApplicationBuilder application =
        isReactive ? new WebClientTest().application() : new RestClientTest().application();
    try (World world = new World(folder);
        ConfigurableApplicationContext context =
            application
                .properties(
                    world.properties(
                        "service=" + world.url("/service"),
                        "server.shutdown=immediate",
                        "exequatur.max-wait=60",
                        "spring.security.oauth2.resourceserver.jwt.issuer-uri=" + region.issuer(),
                        "spring.security.oauth2.resourceserver.jwt.audiences=" + region.audience()))
                .initializers(
                    starting -> starting.getBeanFactory().registerSingleton("region", customizer))
                .run()) {
      String url = "http://localhost:" + context.getEnvironment().getProperty("local.server.port");
      String token = region.token("");
      // A regional token is no global token.
      assertThat(get(url + "/call/orders", token).statusCode()).isEqualTo(500);
      assertThat(world.requests).isEmpty();
      assertThat(get(url + "/call/job", token).body()).startsWith("Bearer eu-");
      region.revoke(token);
      assertThat(get(url + "/call/job", token).statusCode()).isEqualTo(401);
      assertThat(world.at("/service")).hasSize(1);
    }
  }

  private HttpResponse<String> get(String url, String token) throws Exception {
    HttpRequest request =
        HttpRequest.newBuilder(URI.create(url)).header("Authorization", "Bearer " + token).build();
    return http.send(request, HttpResponse.BodyHandlers.ofString());
  }
}
