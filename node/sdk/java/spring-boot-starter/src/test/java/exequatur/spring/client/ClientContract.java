package exequatur.spring.client;

import static org.assertj.core.api.Assertions.assertThat;

import exequatur.sdk.internal.Http;
import exequatur.spring.client.World.Refusal;
import exequatur.spring.client.World.Request;
import java.net.CookieManager;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;

/**
 * What holds for every kind of application. {@code /call/ID} calls the service with the token of a
 * registration, and returns the service's answer. {@code /open/ID} does so without a login.
 */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
abstract class ClientContract {
  private final HttpClient http =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private ConfigurableApplicationContext context;
  private List<Request> requestsOfTheStart;
  World world;

  abstract SpringApplicationBuilder application();

  @BeforeAll
  void start(@TempDir Path folder) throws Exception {
    world = new World(folder);
    context =
        application()
            .properties(
                world.properties(
                    "service=" + world.url("/service"),
                    "exequatur.service.enabled=false",
                    "spring.security.oauth2.resourceserver.jwt.issuer-uri=" + world.url("/idp"),
                    "spring.security.oauth2.resourceserver.jwt.jwk-set-uri="
                        + world.url("/idp/jwks")))
            .run();
    requestsOfTheStart = List.copyOf(world.requests);
  }

  @AfterAll
  void stop() {
    world.close();
    if (context != null) {
      context.close();
    }
  }

  @BeforeEach
  void reset() {
    world.reset();
  }

  HttpRequest.Builder request(String path) {
    String port = context.getEnvironment().getProperty("local.server.port");
    return HttpRequest.newBuilder(URI.create("http://localhost:" + port + path));
  }

  HttpResponse<String> get(String path, String globalToken) throws Exception {
    HttpRequest.Builder request = request(path);
    if (globalToken != null) {
      request.header("Authorization", "Bearer " + globalToken);
    }
    return http.send(request.build(), HttpResponse.BodyHandlers.ofString());
  }

  private String orders(String globalToken) throws Exception {
    HttpResponse<String> answer = get("/call/orders", globalToken);
    assertThat(answer.statusCode()).isEqualTo(200);
    return answer.body();
  }

  private HttpResponse<String> refused(int status, Map<String, Object> body) throws Exception {
    world.refusal = new Refusal(status, body);
    HttpResponse<String> answer = get("/call/orders", world.globalToken("eu"));
    assertThat(world.at("/service")).isEmpty();
    return answer;
  }

  @Test
  void theStartNeedsNoRegion() {
    assertThat(requestsOfTheStart).isEmpty();
  }

  @Test
  void theServiceGetsARegionalTokenWhichIsKeptByGlobalToken() throws Exception {
    String global = world.globalToken("eu");
    String first = orders(global);
    assertThat(first).startsWith("Bearer eu-");
    assertThat(orders(world.globalToken("eu"))).startsWith("Bearer eu-").isNotEqualTo(first);
    assertThat(orders(global)).isEqualTo(first);
    assertThat(world.at("/eu/token")).hasSize(2);
    assertThat(world.at("/eu/token").get(0).form())
        .containsEntry("subject_token", global)
        .containsEntry("resource", "https://orders.example")
        .containsEntry("scope", "orders:read");
  }

  @Test
  void aTokenIsDroppedAfter401() throws Exception {
    String global = world.globalToken("eu");
    String first = orders(global);
    world.revoked.add(first);
    assertThat(get("/call/orders", global).statusCode()).isEqualTo(401);
    assertThat(orders(global)).startsWith("Bearer eu-").isNotEqualTo(first);
  }

  @Test
  void aPersonOfAnotherRegionCrossesTheBorderAndEachRegionGetsItsOwnSecret() throws Exception {
    String global = world.globalToken("us");
    assertThat(orders(global)).startsWith("Bearer eu-");
    Request grant = world.at("/us/token").get(0);
    assertThat(grant.form())
        .containsEntry("subject_token", global)
        .containsEntry("audience", world.url("/eu"));
    assertThat(grant.authorization()).isEqualTo(Http.basicAuthorization("shop-us", "us-secret"));
    Request redemption = world.at("/eu/token").get(0);
    assertThat(redemption.form()).containsOnlyKeys("grant_type", "assertion", "resource");
    assertThat(redemption.authorization()).isEqualTo(Http.basicAuthorization("shop", "eu-secret"));
  }

  @Test
  void aNeededLoginIs401WithItsChallenge() throws Exception {
    HttpResponse<String> answer =
        refused(
            400,
            Map.of("error", "insufficient_user_authentication", "acr_values", "mfa", "max_age", 0));
    assertThat(answer.statusCode()).isEqualTo(401);
    assertThat(answer.headers().allValues("WWW-Authenticate"))
        .containsExactly(
            "Bearer error=\"insufficient_user_authentication\", acr_values=\"mfa\", max_age=\"0\"");
  }

  @Test
  void aBlockIs403() throws Exception {
    assertThat(refused(400, Map.of("error_id", "subject_blocked")).statusCode()).isEqualTo(403);
  }

  @Test
  void anOutageIs503WithRetryAfter() throws Exception {
    HttpResponse<String> answer = refused(503, Map.of("error_id", "view_stale"));
    assertThat(answer.statusCode()).isEqualTo(503);
    assertThat(answer.headers().allValues("Retry-After")).containsExactly("60");
  }

  @Test
  void aWrongSecretIs500() throws Exception {
    assertThat(refused(401, Map.of("error", "invalid_client")).statusCode()).isEqualTo(500);
  }

  @Test
  void anExchangeThatNoProviderServesFails() throws Exception {
    assertThat(get("/call/foreign", world.globalToken("eu")).statusCode()).isEqualTo(500);
    assertThat(world.at("/service")).isEmpty();
  }

  @Test
  void withoutAGlobalTokenTheServiceIsNotCalled() throws Exception {
    assertThat(get("/open/orders", null).statusCode()).isEqualTo(401);
    assertThat(world.requests).isEmpty();
  }

  @Test
  void aClientGetsItsOwnTokenWithItsKey() throws Exception {
    assertThat(get("/call/job", world.globalToken("eu")).body()).startsWith("Bearer eu-");
    assertThat(world.at("/eu/token").get(0).form())
        .containsOnlyKeys("grant_type", "client_assertion", "client_assertion_type")
        .containsEntry("grant_type", "client_credentials");
  }

  @Test
  void eachLoginHasItsOwnTokenWhichIsDroppedAfter401() throws Exception {
    HttpClient browser = logIn();
    String first = visit(browser).body();
    assertThat(first).startsWith("Bearer eu-");
    assertThat(visit(browser).body()).isEqualTo(first);
    assertThat(world.at("/eu/token"))
        .singleElement()
        .satisfies(
            request -> assertThat(request.form().get("subject_token")).startsWith("opaque-"));
    world.revoked.add(first);
    assertThat(visit(browser).statusCode()).isEqualTo(401);
    String second = visit(browser).body();
    assertThat(second).startsWith("Bearer eu-").isNotEqualTo(first);
    assertThat(visit(logIn()).body()).startsWith("Bearer eu-").isNotIn(first, second);
  }

  private HttpClient logIn() throws Exception {
    HttpClient browser =
        HttpClient.newBuilder()
            .version(HttpClient.Version.HTTP_1_1)
            .cookieHandler(new CookieManager())
            .followRedirects(HttpClient.Redirect.ALWAYS)
            .build();
    browser.send(
        request("/oauth2/authorization/idp").build(), HttpResponse.BodyHandlers.discarding());
    return browser;
  }

  private HttpResponse<String> visit(HttpClient browser) throws Exception {
    return browser.send(request("/call/orders").build(), HttpResponse.BodyHandlers.ofString());
  }
}
