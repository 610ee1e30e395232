package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import exequatur.sdk.internal.Http;
import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import exequatur.sdk.verify.testing.TestRegion;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpTimeoutException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/** Fetches from a server on loopback. The tests move the verifier's clocks themselves. */
@Timeout(120)
class VerifierTest {
  private static final String AUDIENCE = "https://service.test";
  private static final String METADATA = "/.well-known/openid-configuration";

  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final Map<String, HttpHandler> handlers = new ConcurrentHashMap<>();
  private final List<String> requests = new CopyOnWriteArrayList<>();
  private final Map<String, Object> metadata = new ConcurrentHashMap<>();
  private final Instant start = Instant.now();
  private final AtomicLong secondsPassed = new AtomicLong();
  private final CompletableFuture<Void> gate = new CompletableFuture<>();
  private final HttpServer server =
      HttpServer.create(new InetSocketAddress(InetAddress.getByName("localhost"), 0), 0);
  private final String base = "http://localhost:" + server.getAddress().getPort();
  private final TestRegion home = new TestRegion(base + "/eu", AUDIENCE, 1);
  private final TestRegion other = new TestRegion(base + "/us", AUDIENCE, 2);
  private final TestRegion standIn = new TestRegion(home.issuer(), AUDIENCE, 3);
  private Verifier verifier;

  VerifierTest() throws IOException {
    metadata.putAll(
        Map.of(
            "issuer",
            home.issuer(),
            "jwks_uri",
            home.issuer() + "/jwks",
            "home_jwks_uri",
            home.issuer() + "/jwks/home",
            "status_list_jwks_uri",
            home.issuer() + "/jwks/status-lists",
            "revocation_feed_endpoint",
            home.issuer() + "/feed"));
    handlers.put("/eu" + METADATA, exchange -> answer(exchange, 200, Json.write(metadata)));
    server.createContext(
        "/",
        exchange -> {
          String path = exchange.getRequestURI().getPath();
          requests.add(path);
          try (exchange) {
            handlers.getOrDefault(path, this::publish).handle(exchange);
          }
        });
    server.setExecutor(threads);
    server.start();
  }

  @AfterEach
  void stop() {
    gate.complete(null);
    if (verifier != null) {
      verifier.close();
    }
    server.stop(0);
    threads.shutdownNow();
  }

  @Test
  void concurrentRequestsShareTheFirstFetch() throws Exception {
    verifier = builder().build();
    assertEquals(List.of(), requests);
    hold("/eu/jwks");
    List<CompletableFuture<Access>> answers =
        Stream.generate(() -> verifier.verifyAsync(Request.bearer(home.token("read")), "read"))
            .limit(20)
            .toList();
    assertFalse(answers.stream().anyMatch(CompletableFuture::isDone));
    gate.complete(null);
    for (CompletableFuture<Access> answer : answers) {
      assertEquals("alice", answer.get().subject());
    }
    assertEquals(4, requests.size(), requests::toString);
    assertTrue(verifier.asOf().isPresent());
  }

  @Test
  void aSignatureHasOneSpelling() {
    verifier = builder().build();
    String token = home.token("");
    assertEquals("valid", outcome(token));
    assertEquals("malformed", outcome(token + "=="));
    // The last character of 64 bytes has four spare bits.
    int last = token.length() - 1;
    assertEquals("malformed", outcome(token.substring(0, last) + (char) (token.charAt(last) + 1)));
  }

  @Test
  void unknownKeysCauseOneFetchInTwoSeconds() {
    verifier = builder().build();
    assertEquals("valid", outcome(home.token("")));
    String forged = other.token("", Map.of("iss", home.issuer()));
    assertEquals("key_unknown", outcome(forged));
    assertEquals(1, Collections.frequency(requests, "/eu/jwks"));
    secondsPassed.set(2);
    assertEquals("key_unknown", outcome(forged));
    assertEquals("key_unknown", outcome(forged));
    assertEquals(2, Collections.frequency(requests, "/eu/jwks"));
  }

  @Test
  void aRevocationArrivesWithTheNextListInTheBackground() throws Exception {
    verifier = builder().build();
    String token = home.token("");
    assertEquals("valid", outcome(token));
    home.revoke(token);
    secondsPassed.set(60);
    assertEquals("valid", outcome(token));
    await(() -> outcome(token).equals("revoked"));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "redirect",
        "long",
        "error",
        "issuer",
        "foreign keys",
        "foreign list keys",
        "list keys fail"
      })
  void aBadDocumentGives503(String fault) throws IOException {
    String keys = document(home, "/eu/jwks");
    handlers.put("/elsewhere", exchange -> answer(exchange, 200, keys));
    switch (fault) {
      case "redirect" ->
          handlers.put(
              "/eu/jwks",
              exchange -> {
                exchange.getResponseHeaders().set("Location", base + "/elsewhere");
                answer(exchange, 302, keys);
              });
      case "long" ->
          handlers.put(
              "/eu/jwks", exchange -> answer(exchange, 200, keys + " ".repeat(256 * 1024)));
      case "error" -> handlers.put("/eu/jwks", exchange -> answer(exchange, 500, keys));
      case "issuer" -> metadata.put("issuer", other.issuer());
      case "foreign keys" -> metadata.put("jwks_uri", base + "/elsewhere");
      case "foreign list keys" -> metadata.put("status_list_jwks_uri", base + "/elsewhere");
      default -> {
        metadata.put("status_list_jwks_uri", home.issuer() + "/list-keys");
        setStatus("/eu/list-keys", 500);
      }
    }
    verifier = builder().build();
    assertEquals("unavailable", outcome(home.token("")));
    assertFalse(requests.contains("/elsewhere"));
  }

  @Test
  void listsNeedTheirOwnKeys() throws IOException {
    metadata.put("status_list_jwks_uri", home.issuer() + "/list-keys");
    String foreignKeys = document(other, "/us/jwks");
    handlers.put("/eu/list-keys", exchange -> answer(exchange, 200, foreignKeys));
    verifier = builder().build();
    assertEquals("unavailable", outcome(home.token("")));
    setStatus("/eu/list-keys", 404);
    secondsPassed.set(10);
    assertEquals("unavailable", outcome(home.token("")));
    metadata.remove("status_list_jwks_uri");
    secondsPassed.set(20);
    assertEquals("unavailable", outcome(home.token("")));
    metadata.put("status_list_jwks_uri", home.issuer() + "/jwks/status-lists");
    secondsPassed.set(30);
    assertEquals("valid", outcome(home.token("")));
  }

  @Test
  void aRequestStopsWaitingForARegionThatHangs() {
    hold("/eu/jwks");
    verifier = builder().maxWait(Duration.ofMillis(10)).build();
    assertEquals("unavailable", outcome(home.token("")));
    ExecutionException failure =
        assertThrows(
            ExecutionException.class, verifier.verifyAsync(Request.bearer(home.token("")))::get);
    assertEquals(Reason.UNAVAILABLE, ((RefusalException) failure.getCause()).reason());
  }

  @Test
  void aBodyThatNeverEndsHasADeadline() {
    handlers.put(
        "/slow",
        exchange -> {
          exchange.sendResponseHeaders(200, 0);
          write(exchange, "{");
          gate.join();
        });
    assertThrows(
        HttpTimeoutException.class,
        () ->
            new Http()
                .send(
                    HttpRequest.newBuilder(URI.create(base + "/slow")),
                    Duration.ofMillis(300),
                    100));
  }

  @Test
  void aRunningServiceFollowsAFailoverAndTheReturn() throws IOException {
    verifier = builder().build();
    String early = home.token("");
    assertEquals("valid", outcome(early));

    setStatus("/eu/jwks", 503);
    setStatus(listPath(), 503);
    // The regions of this test have the real time, of which a slow machine may use a minute.
    secondsPassed.set(220);
    assertEquals("unknown", outcome(early));
    assertEquals("key_unknown", outcome(standInToken()));

    failOver();
    secondsPassed.addAndGet(2);
    assertEquals("valid", outcome(standInToken()));
    assertEquals("stale", outcome(early));

    handlers.remove("/eu/jwks");
    secondsPassed.addAndGet(300);
    assertEquals("key_unknown", outcome(standInToken()));
  }

  @Test
  void aServiceStartsWhileAStandInServesAndFollowsTheReturn() throws Exception {
    failOver();
    setStatus("/eu/feed", 503);
    verifier = builder().feed("orders", "secret").build();
    String token = standInToken();
    assertEquals("valid", outcome(token));
    assertEquals("stale", outcome(home.token("")));
    Map<String, Object> claims = Jose.unverifiedClaims(home.token("")).orElseThrow();
    assertEquals(
        Reason.STALE,
        assertThrows(RefusalException.class, () -> verifier.requireValid(claims)).reason());

    handlers.remove(listPath());
    assertEquals("valid", outcome(home.token("")));
    secondsPassed.set(151);
    assertEquals("stale", outcome(token));
  }

  @ParameterizedTest
  @CsvSource({"true, 404", "true, 503", "false, 410"})
  void only410ForAListMakesATokenStale(boolean isList, int status) {
    setStatus(isList ? listPath() : "/eu/jwks", status);
    verifier = builder().build();
    assertEquals("unavailable", outcome(home.token("")));
  }

  @Test
  void aServiceWithOnlyHomeKeysRefusesTheFailoverKey() throws IOException {
    failOver();
    verifier = builder().homeKeysOnly(true).build();
    assertEquals("unavailable", outcome(standInToken()));
    // After the return, `/jwks` has the failover key until its window ends.
    handlers.remove("/eu/jwks/home");
    handlers.remove(listPath());
    secondsPassed.set(2);
    assertEquals("key_unknown", outcome(standInToken()));
    assertEquals("valid", outcome(home.token("")));
  }

  /** Prints how many classes the first request of a JVM loads. */
  static final class FirstRequest {
    private FirstRequest() {}

    public static void main(String[] arguments) throws RefusalException {
      var classes = ManagementFactory.getClassLoadingMXBean();
      try (Verifier verifier =
          Verifier.builder(arguments[0], AUDIENCE)
              .warmUp(Boolean.parseBoolean(arguments[2]))
              .maxWait(Duration.ofMinutes(1))
              .build()) {
        long before = classes.getTotalLoadedClassCount();
        verifier.verify(Request.bearer(arguments[1]));
        System.out.print(classes.getTotalLoadedClassCount() - before);
      }
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void theFirstRequestOfAJvmLoadsFewClassesAfterTheWarmUp(boolean warmUp) throws Exception {
    Process jvm =
        new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1",
                "-cp",
                System.getProperty("java.class.path"),
                FirstRequest.class.getName(),
                home.issuer(),
                home.token(""),
                Boolean.toString(warmUp))
            .start();
    String count = new String(jvm.getInputStream().readAllBytes(), UTF_8);
    assertEquals(0, jvm.waitFor(), new String(jvm.getErrorStream().readAllBytes(), UTF_8));
    assertEquals(warmUp, Integer.parseInt(count) < 300, count);
  }

  @Test
  void documentsAndTheFeedAreFetchedAfterALackOfThreads() throws Exception {
    Verifier.Builder options = builder().feed("orders", "secret");
    options.threads =
        task -> {
          if (secondsPassed.get() == 0) {
            throw new OutOfMemoryError("unable to create native thread");
          }
          return Fetcher.daemon(task);
        };
    hold("/eu/feed");
    verifier = options.build();
    assertEquals("unavailable", outcome(home.token("")));
    secondsPassed.set(2);
    assertEquals("valid", outcome(home.token("")));
    await(() -> requests.contains("/eu/feed"));
  }

  @Test
  void theFeedRevokesAndResumesAtItsLastEvent() throws Exception {
    String token = home.token("");
    Map<String, Object> entry =
        Json.object(
            Json.object(Jose.unverifiedClaims(token).orElseThrow().get("status"))
                .get("status_list"));
    BlockingQueue<String> connections = new LinkedBlockingQueue<>();
    handlers.put(
        "/eu/feed",
        exchange -> {
          connections.add(
              exchange.getRequestHeaders().getFirst("Authorization")
                  + " "
                  + exchange.getRequestHeaders().getFirst("Last-Event-ID"));
          exchange.sendResponseHeaders(200, 0);
          write(exchange, ": a comment\r\n\r\n");
          gate.join();
          write(
              exchange,
              "event: revoked\r\nid: 7\r\ndata: "
                  + Json.write(Map.of("list", entry.get("uri"), "index", entry.get("idx")))
                  + "\r\n\r\n");
        });
    verifier = builder().feed("a b", "c:d").build();
    assertEquals("valid", outcome(token));
    gate.complete(null);
    await(() -> outcome(token).equals("revoked"));
    String authorization =
        "Basic " + Base64.getEncoder().encodeToString("a+b:c%3Ad".getBytes(UTF_8));
    assertEquals(authorization + " null", connections.take());
    assertEquals(authorization + " 7", connections.take());
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void aFeedEndsAfterSilenceOrALongLine(boolean isSilent) {
    handlers.put(
        "/feed",
        exchange -> {
          exchange.sendResponseHeaders(200, 0);
          write(exchange, "x".repeat(isSilent ? 1 : 5000));
          gate.join();
        });
    Transport transport =
        new HttpTransport(new Http(), isSilent ? Duration.ofMillis(50) : Duration.ofHours(1));
    IOException failure =
        assertThrows(
            IOException.class,
            () -> transport.follow(base + "/feed", "Basic x", "", (name, id, data) -> {}));
    assertTrue(
        failure.getMessage().contains(isSilent ? "sent nothing" : "4096 bytes"), failure::toString);
  }

  @Test
  void aListThatWasRequestedBeforeAResetIsNotUsed() throws IOException {
    String uri = base + listPath();
    String list = document(home, listPath());
    long now = Instant.now().getEpochSecond();
    Issuer issuer = new Issuer(home.issuer());
    byte[] keys = document(home, "/eu/jwks").getBytes(UTF_8);
    issuer.takeKeys(keys, keys, now);
    issuer.takeEvent("reset", Map.of(), now);
    assertFalse(issuer.takeList(uri, list, 0, now));
    assertEquals(Map.of(), issuer.revocations().lists());
    assertTrue(issuer.takeList(uri, list, 1, now));
  }

  @Test
  void theTestRegionRevokesAndIsCutOff() throws Exception {
    verifier = home.verifier().maxWait(Duration.ofMinutes(1)).build();
    String token = home.token("read");
    Access access = verifier.verify(Request.bearer(token));
    assertFalse(access.toString().contains("alice"));
    home.cutOff(Duration.ofHours(1));
    assertEquals("unknown", outcome(token));
    assertEquals(Status.Answer.UNKNOWN, verifier.statusAsync(access.claims()).get().answer());
    try (Verifier lenient =
        home.verifier().maxWait(Duration.ofMinutes(1)).acceptUnknown(true).build()) {
      assertTrue(lenient.verify(Request.bearer(token)).since().isPresent());
      lenient.requireValid(access.claims());
    }
    home.reconnect();
    assertEquals("valid", outcome(token));
    home.revoke(token);
    assertEquals(Status.Answer.REVOKED, verifier.status(access.claims()).answer());
    assertEquals(
        document(home, "/eu/jwks"),
        document(new TestRegion(home.issuer(), AUDIENCE, 1), "/eu/jwks"));
  }

  @ParameterizedTest
  @ValueSource(strings = {"/", "//", "/?a", "#"})
  void anIssuerThatNoTokenCanHaveIsCorrected(String end) {
    String message =
        assertThrows(
                IllegalArgumentException.class,
                () -> Verifier.builder(home.issuer() + end, AUDIENCE))
            .getMessage();
    assertTrue(message.endsWith("write `" + home.issuer() + "`"), message);
  }

  @ParameterizedTest
  @CsvSource({"iss, at+jwt, /eu`", "aud, at+jwt, `" + AUDIENCE + "`", "sub, JWT, `JWT`"})
  void aRefusalThatASettingMayCauseIsLoggedRarely(String claim, String typ, String expected) {
    verifier = builder().typ(typ).build();
    Request request = Request.bearer(home.token("", Map.of(claim, "https://foreign.test")));
    List<String> hints = new CopyOnWriteArrayList<>();
    Logger log = Logger.getLogger(Verifier.class.getName());
    log.setFilter(
        entry -> !entry.getMessage().contains("was refused") || hints.add(entry.getMessage()));
    try {
      assertThrows(RefusalException.class, () -> verifier.verify(Request.bearer("malformed")));
      assertThrows(RefusalException.class, () -> verifier.verify(request));
      secondsPassed.addAndGet(599);
      assertThrows(RefusalException.class, () -> verifier.verify(request));
      assertEquals(1, hints.size());
      secondsPassed.addAndGet(1);
      assertThrows(ExecutionException.class, () -> verifier.verifyAsync(request).get());
      assertEquals(2, hints.size());
    } finally {
      log.setFilter(null);
    }
    assertTrue(hints.get(0).contains(expected) && !hints.get(0).contains("foreign"), hints.get(0));
  }

  @Test
  void unsafeOptionsAreRefused() {
    assertThrows(
        IllegalArgumentException.class, () -> Verifier.builder("http://eu.example", AUDIENCE));
    assertThrows(IllegalArgumentException.class, () -> Verifier.builder("https://eu.example", " "));
    assertThrows(
        IllegalArgumentException.class,
        () ->
            builder()
                .httpClient(
                    HttpClient.newBuilder().followRedirects(HttpClient.Redirect.NORMAL).build()));
  }

  private Verifier.Builder builder() {
    Verifier.Builder builder =
        Verifier.builder(home.issuer(), AUDIENCE)
            .maxWait(Duration.ofMinutes(1))
            .clock(() -> start.plusSeconds(secondsPassed.get()));
    builder.nanoTime = () -> TimeUnit.SECONDS.toNanos(secondsPassed.get());
    return builder;
  }

  private String outcome(String token) {
    try {
      verifier.verify(Request.bearer(token));
      return "valid";
    } catch (RefusalException refusal) {
      return refusal.reason().id();
    }
  }

  /** Returns a token without {@code status} that is issued now, by the verifier's clock. */
  private String standInToken() {
    long now = start.getEpochSecond() + secondsPassed.get();
    Map<String, Object> claims = new HashMap<>(Map.of("iat", now, "exp", now + 3600));
    claims.put("status", null);
    return standIn.token("", claims);
  }

  private String listPath() {
    Object status = Jose.unverifiedClaims(home.token("")).orElseThrow().get("status");
    return Json.string(Json.object(Json.object(status).get("status_list")), "uri")
        .substring(base.length());
  }

  /** Answers as the region's balancer does while a stand-in serves. */
  private void failOver() throws IOException {
    List<Object> keys = new ArrayList<>();
    for (TestRegion side : List.of(home, standIn)) {
      keys.addAll((List<?>) Json.parseObject(document(side, "/eu/jwks")).get("keys"));
    }
    handlers.put("/eu/jwks", exchange -> answer(exchange, 200, Json.write(Map.of("keys", keys))));
    setStatus("/eu/jwks/home", 503);
    setStatus(listPath(), 410);
  }

  private void setStatus(String path, int status) {
    handlers.put(path, exchange -> exchange.sendResponseHeaders(status, -1));
  }

  /** Delays the answers for a path until the gate opens. */
  private void hold(String path) {
    handlers.put(
        path,
        exchange -> {
          gate.join();
          publish(exchange);
        });
  }

  private void publish(HttpExchange exchange) throws IOException {
    String path = exchange.getRequestURI().getPath();
    answer(exchange, 200, document(path.startsWith("/eu/") ? home : other, path));
  }

  private String document(TestRegion region, String path) throws IOException {
    return new String(region.transport().get(base + path, Integer.MAX_VALUE).orElseThrow(), UTF_8);
  }

  private static void answer(HttpExchange exchange, int status, String body) throws IOException {
    exchange.sendResponseHeaders(status, 0);
    write(exchange, body);
  }

  private static void write(HttpExchange exchange, String text) throws IOException {
    exchange.getResponseBody().write(text.getBytes(UTF_8));
    exchange.getResponseBody().flush();
  }

  private static void await(BooleanSupplier condition) throws InterruptedException {
    while (!condition.getAsBoolean()) {
      Thread.sleep(5);
    }
  }
}
