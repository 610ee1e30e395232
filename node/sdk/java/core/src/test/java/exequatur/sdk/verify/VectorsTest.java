package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import exequatur.sdk.internal.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;

/** The cases that the libraries of all languages pass. */
class VectorsTest {
  private static final Set<String> STEP_MEMBERS =
      Set.of(
          "at",
          "keys",
          "list_keys",
          "list",
          "gone",
          "event",
          "data",
          "request",
          "scopes",
          "claims",
          "expect");
  private static final Set<String> REQUEST_MEMBERS =
      Set.of("method", "path", "authorization", "proof", "host", "certificate");

  private final Map<String, Object> vectors;

  VectorsTest() throws IOException {
    vectors = Json.parseObject(Files.readAllBytes(Path.of("../../vectors/verify.json")));
  }

  @TestFactory
  Stream<DynamicTest> everyCaseHasItsAnswer() {
    return objects(vectors.get("cases"))
        .map(vector -> DynamicTest.dynamicTest(Json.string(vector, "name"), () -> check(vector)));
  }

  @Test
  void everyAnswerHasACase() {
    Set<Object> answers =
        objects(vectors.get("cases"))
            .flatMap(vector -> objects(vector.get("steps")))
            .map(step -> Json.object(step.get("expect")).get("answer"))
            .filter(Objects::nonNull)
            .collect(Collectors.toSet());
    assertEquals(
        Stream.concat(Stream.of("valid"), Stream.of(Reason.values()).map(Reason::id))
            .collect(Collectors.toSet()),
        answers);
  }

  private void check(Map<String, Object> vector) {
    Service service = service(Json.object(vector.get("config")));
    for (Map<String, Object> step : objects(vector.get("steps")).toList()) {
      assertTrue(
          STEP_MEMBERS.containsAll(step.keySet()), () -> "an unknown member in " + step.keySet());
      long now = (Long) step.getOrDefault("at", vectors.get("now"));
      Issuer issuer = service.issuer;
      if (step.containsKey("keys") || step.containsKey("list")) {
        takeDocument(issuer, step, now);
      } else if (step.get("gone") instanceof String uri) {
        issuer.takeGone(uri, now);
      } else if (step.get("event") instanceof String name) {
        issuer.takeEvent(name, Json.object(step.get("data")), now);
      } else {
        assertEquals(step.get("expect"), answer(service, step, now), Json.string(vector, "name"));
      }
    }
  }

  private Service service(Map<String, Object> options) {
    Map<String, Object> base = Json.object(vectors.get("config"));
    Verifier.Builder builder =
        Verifier.builder(Json.string(base, "issuer"), Json.string(base, "audience"));
    options.forEach((name, value) -> {
      switch (name) {
        case "typ" -> builder.typ((String) value);
        case "base_url" -> builder.baseUrl((String) value);
        case "max_staleness" -> builder.maxStaleness(Duration.ofSeconds((Long) value));
        case "accept_unknown" -> builder.acceptUnknown((Boolean) value);
        case "proofs_kept" -> builder.proofsKept = ((Long) value).intValue();
        default -> throw new AssertionError("an unknown option: " + name);
      }
    });
    return new Service(builder);
  }

  private void takeDocument(Issuer issuer, Map<String, Object> step, long now) {
    try {
      if (step.containsKey("keys")) {
        issuer.takeKeys(
            keySet(step.get("keys")),
            keySet(step.get(step.containsKey("list_keys") ? "list_keys" : "keys")),
            now);
      } else {
        Map<String, Object> list = named("lists", step.get("list"));
        issuer.takeList(
            Json.string(list, "uri"),
            Json.string(list, "text"),
            issuer.revocations().resets(),
            now);
      }
    } catch (IllegalArgumentException ignored) {
      // The next request shows whether a document is used.
    }
  }

  private byte[] keySet(Object name) {
    return Json.write(named("keys", name)).getBytes(UTF_8);
  }

  private Map<String, Object> named(String kind, Object name) {
    return Json.object(Objects.requireNonNull(Json.object(vectors.get(kind)).get((String) name)));
  }

  /** Returns the answer in the form of {@code expect}. */
  private static Map<String, Object> answer(Service service, Map<String, Object> step, long now) {
    Map<String, Object> answer = new HashMap<>();
    Optional<Instant> since;
    List<Due> due;
    try {
      if (step.containsKey("claims")) {
        Service.Decision<Status> decision = service.status(Json.object(step.get("claims")), now);
        answer.put("answer", decision.answer().answer().name().toLowerCase(Locale.ROOT));
        since = decision.answer().since();
        due = decision.due();
      } else {
        Service.Decision<Access> decision =
            service.verify(
                request(Json.object(step.get("request"))),
                Claims.strings(step.get("scopes")),
                now,
                List.of());
        Access access = decision.answer();
        answer.put("answer", "valid");
        answer.put("subject", access.subject());
        answer.put("client", access.client());
        answer.put("scopes", access.scopes().stream().sorted().toList());
        answer.put("roles", access.roles());
        since = access.since();
        due = decision.due();
      }
    } catch (RefusalException refusal) {
      answer.put("answer", refusal.reason().id());
      if (!step.containsKey("claims")) {
        answer.put("status", (long) refusal.status());
        answer.put("headers", refusal.headers());
      }
      since = refusal.since();
      due = Stream.ofNullable(refusal.due).toList();
    }
    since.ifPresent(time -> answer.put("since", time.getEpochSecond()));
    if (!due.isEmpty()) {
      answer.put("due", due.stream().map(Due::url).toList());
    }
    return answer;
  }

  private static Request request(Map<String, Object> given) {
    assertTrue(
        REQUEST_MEMBERS.containsAll(given.keySet()),
        () -> "an unknown member in " + given.keySet());
    Map<String, String> members =
        Map.of("Authorization", "authorization", "DPoP", "proof", "Host", "host");
    Request request =
        Request.of(
            Json.string(given, "method"),
            Json.string(given, "path"),
            name -> Stream.ofNullable(Json.string(given, members.get(name))).toList());
    return given.get("certificate") instanceof String der
        ? request.withCertificate(Base64.getDecoder().decode(der))
        : request;
  }

  private static Stream<Map<String, Object>> objects(Object array) {
    return ((List<?>) array).stream().map(Json::object);
  }
}
