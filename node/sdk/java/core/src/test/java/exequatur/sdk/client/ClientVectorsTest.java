package exequatur.sdk.client;

import static exequatur.sdk.client.Regions.VECTORS;
import static exequatur.sdk.client.Regions.globalToken;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import exequatur.sdk.internal.Json;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;

/** Runs {@code vectors/client.json}, which all client libraries share. */
class ClientVectorsTest {
  private static final Set<String> CASE_MEMBERS =
      Set.of("name home issuer opaque with_claims logged_out calls".split(" "));
  private static final Set<String> CALL_MEMBERS =
      Set.of(
          ("service claims after answers refused requests token "
                  + "error id retry_after max_age says")
              .split(" "));
  private static final Map<String, Class<?>> ERRORS =
      Map.of(
          "ExequaturError", ExequaturException.class,
          "LoginNeeded", LoginNeededException.class,
          "Unavailable", UnavailableException.class);

  @TestFactory
  Stream<DynamicTest> cases() {
    List<Map<String, Object>> cases = objects(VECTORS.get("cases"));
    assertFalse(cases.isEmpty());
    return cases.stream()
        .map(vector -> DynamicTest.dynamicTest((String) vector.get("name"), () -> run(vector)));
  }

  private static void run(Map<String, Object> vector) {
    assertTrue(CASE_MEMBERS.containsAll(vector.keySet()), vector.keySet().toString());
    try (Regions regions = new Regions()) {
      Client client = regions.client().build();
      Token last = null;
      for (Map<String, Object> call : objects(vector.get("calls"))) {
        assertTrue(CALL_MEMBERS.containsAll(call.keySet()), call.keySet().toString());
        regions.seconds.addAndGet((Long) call.getOrDefault("after", 0L));
        regions.answer(Json.object(call.get("answers")));
        if (isSet(call, "refused")) {
          client.refused(last);
        }
        Token issued = check(vector, call, client, regions);
        last = issued != null ? issued : last;
      }
    }
  }

  private static Token check(
      Map<String, Object> vector, Map<String, Object> call, Client client, Regions regions) {
    Map<String, Object> claims = new HashMap<>();
    claims.put("iss", vector.getOrDefault("issuer", "https://login.example"));
    if (vector.containsKey("home")) {
      claims.put("address", Map.of("home/region", vector.get("home")));
    }
    claims.putAll(Json.object(call.get("claims")));
    String text = isSet(vector, "opaque") ? "opaque" : globalToken(claims);
    if (vector.get("with_claims") instanceof String other) {
      claims.put("address", Map.of("home/region", other));
    }
    Token issued = null;
    ExequaturException error = null;
    try {
      GlobalToken person = GlobalToken.accessToken(isSet(vector, "logged_out") ? null : text);
      issued =
          client.tokenFor(
              service((String) call.get("service")),
              vector.containsKey("with_claims") ? person.withClaims(claims) : person);
    } catch (ExequaturException e) {
      error = e;
    }
    String name = vector.get("name") + ": " + call + ": " + error;
    List<Regions.Request> received = regions.received();
    assertEquals(call.get("requests"), received.stream().map(Regions.Request::line).toList(), name);
    for (Regions.Request request : received) {
      assertEquals(Set.of("exchange", "grant").contains(request.kind()), has(request, text), name);
    }
    assertEquals(call.get("token"), issued == null ? null : issued.value(), name);
    assertEquals(call.containsKey("error"), error != null, name);
    if (error != null) {
      checkError(call, error, name);
      assertFalse(error.toString().contains(text), name);
    }
    return issued;
  }

  private static void checkError(Map<String, Object> call, ExequaturException error, String name) {
    assertEquals(ERRORS.get((String) call.get("error")), error.getClass(), name);
    assertTrue(error.getMessage().contains((String) call.getOrDefault("says", "")), name);
    assertNull(error.getCause(), name);
    if (call.containsKey("id")) {
      assertEquals(call.get("id"), error.id().orElseThrow(), name);
    }
    if (call.get("retry_after") instanceof Long seconds) {
      assertEquals(
          Duration.ofSeconds(seconds),
          ((UnavailableException) error).retryAfter().orElseThrow(),
          name);
    }
    if (call.get("max_age") instanceof Long seconds) {
      assertEquals(
          Duration.ofSeconds(seconds), ((LoginNeededException) error).maxAge().orElseThrow(), name);
    }
  }

  @Test
  void whateverTheRegionsAnswerNoOtherRegionGetsTheGlobalToken() {
    String text =
        globalToken(Map.of("iss", "https://login.example", "address", Map.of("home/region", "EU")));
    List<Map<String, Object>> faults = objects(VECTORS.get("faults"));
    List<List<Map<String, Object>>> pairs =
        faults.stream()
            .flatMap(first -> faults.stream().map(second -> List.of(first, second)))
            .toList();
    try (Regions regions = new Regions()) {
      for (String resource : Json.object(VECTORS.get("services")).keySet()) {
        for (List<Map<String, Object>> pair : pairs) {
          regions.answer(Map.of("eu", pair, "us", pair, "ap", pair));
          regions
              .client()
              .build()
              .tokenForAsync(service(resource), GlobalToken.accessToken(text))
              .exceptionally(failure -> null)
              .join();
          Set<String> got =
              regions.received().stream()
                  .filter(request -> has(request, text))
                  .map(Regions.Request::issuer)
                  .collect(Collectors.toSet());
          assertEquals(Set.of("eu"), got, pair::toString);
        }
      }
    }
  }

  private static boolean has(Regions.Request request, String text) {
    return (request.form() + " " + request.headers().values()).contains(text);
  }

  private static Service service(String resource) {
    return Service.of(resource)
        .inRegion(Json.string(Json.object(VECTORS.get("services")), resource));
  }

  private static boolean isSet(Map<String, Object> object, String name) {
    return Boolean.TRUE.equals(object.get(name));
  }

  private static List<Map<String, Object>> objects(Object list) {
    return ((List<?>) list).stream().map(Json::object).toList();
  }
}
