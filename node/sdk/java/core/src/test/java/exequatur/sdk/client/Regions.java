package exequatur.sdk.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.URLDecoder;
import java.net.http.HttpClient;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The regions {@code eu}, {@code us} and {@code ap} on loopback, which record what they get and
 * answer as a test says.
 */
final class Regions implements AutoCloseable {
  static final Map<String, Object> VECTORS = readVectors();

  /** A region does not count as silent because the machine pauses. */
  private static final Duration LONG = Duration.ofMinutes(2);

  private static final HttpClient HTTP =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  static {
    // Otherwise each answer waits for the acknowledgement of its headers.
    System.setProperty("sun.net.httpserver.nodelay", "true");
  }

  record Request(
      String issuer, String kind, Map<String, String> form, Map<String, List<String>> headers) {
    String line() {
      return issuer + " " + kind;
    }
  }

  final AtomicLong seconds = new AtomicLong(1000);

  /** Ends the wait of all answers that are {@code silent}. */
  final CompletableFuture<Void> speak = new CompletableFuture<>();

  private final Map<String, HttpServer> servers = new HashMap<>();
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final List<Request> requests = new ArrayList<>();
  private final Map<String, Queue<Object>> answers = new HashMap<>();
  private final Map<String, Integer> issued = new HashMap<>();

  Regions() {
    for (String name : List.of("eu", "us", "ap")) {
      try {
        HttpServer server = HttpServer.create(new InetSocketAddress("localhost", 0), 0);
        server.setExecutor(threads);
        server.createContext("/", exchange -> serve(name, exchange));
        server.start();
        servers.put(name, server);
      } catch (IOException e) {
        throw new UncheckedIOException(e);
      }
    }
  }

  private static Map<String, Object> readVectors() {
    try {
      return Json.parseObject(Files.readString(Path.of("../../vectors/client.json")));
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  static String globalToken(Map<String, ?> claims) {
    return "e30." + Jose.encode(Json.write(claims).getBytes(UTF_8)) + ".bm90IHNpZ25lZA";
  }

  String url(String region) {
    return "http://localhost:" + servers.get(region).getAddress().getPort();
  }

  Client.Builder client() {
    return client(Credentials.secret("shop", "a secret"));
  }

  Client.Builder client(Credentials credentials) {
    Map<String, Object> regions = new HashMap<>();
    regions.put("sa", Map.of("issuer", "http://127.0.0.1:1"));
    for (String name : servers.keySet()) {
      regions.put(name, Map.of("issuer", url(name)));
    }
    String file =
        Json.write(Map.of("regions", regions, "home_regions", VECTORS.get("home_regions")));
    Client.Builder builder = Client.builder(Federation.parse(file));
    servers.keySet().forEach(name -> builder.credentials(name, credentials));
    return builder
        .httpClient(HTTP)
        .timing(new Timing(() -> Duration.ofSeconds(seconds.get()).toNanos(), LONG));
  }

  /** Sets, for each issuer, the answers that it gives before its usual ones. */
  synchronized void answer(Map<String, ?> byIssuer) {
    answers.clear();
    byIssuer.forEach((issuer, list) -> answers.put(issuer, new ArrayDeque<>((List<?>) list)));
  }

  /** Returns the requests since the last call. */
  synchronized List<Request> received() {
    List<Request> received = List.copyOf(requests);
    requests.clear();
    return received;
  }

  List<String> lines() {
    return received().stream().map(Request::line).toList();
  }

  /** Waits until a request has arrived. The test's timeout ends the wait. */
  synchronized void await(String line) throws InterruptedException {
    while (requests.stream().noneMatch(request -> request.line().equals(line))) {
      wait();
    }
  }

  private void serve(String region, HttpExchange exchange) throws IOException {
    try (exchange) {
      Map<String, String> form = new HashMap<>();
      for (String pair :
          new String(exchange.getRequestBody().readAllBytes(), UTF_8).split("&", -1)) {
        String[] parts = pair.split("=", 2);
        if (parts.length == 2) {
          form.put(parts[0], URLDecoder.decode(parts[1], UTF_8));
        }
      }
      Request request = new Request(region, kind(form), form, exchange.getRequestHeaders());
      Map<String, Object> answer = choose(request);
      if (answer.containsKey("silent")) {
        speak.join();
      }
      if (!answer.containsKey("hang_up")) {
        send(answer, exchange);
      }
    }
  }

  private static String kind(Map<String, String> form) {
    return switch (form.get("grant_type")) {
      case "refresh_token" -> "refresh " + form.get("refresh_token");
      case "client_credentials" -> "own";
      case "urn:ietf:params:oauth:grant-type:jwt-bearer" -> "redeem";
      case "urn:ietf:params:oauth:grant-type:token-exchange" ->
          form.containsKey("audience") ? "grant" : "exchange";
      default -> "unknown";
    };
  }

  private synchronized Map<String, Object> choose(Request request) {
    requests.add(request);
    notifyAll();
    String issuer = request.issuer();
    Queue<Object> given = answers.get(issuer);
    if (given != null && !given.isEmpty()) {
      return Json.object(given.remove());
    }
    if (request.kind().equals("grant")) {
      return Map.of("status", 200, "body", Map.of("access_token", "a grant", "token_type", "N_A"));
    }
    String token = issuer + " " + issued.merge(issuer, 1, Integer::sum);
    return Map.of(
        "status",
        200,
        "body",
        Map.of("access_token", token, "token_type", "Bearer", "expires_in", 300));
  }

  private void send(Map<String, Object> answer, HttpExchange exchange) throws IOException {
    answer.forEach((name, value) -> {
      switch (name) {
        case "location" -> exchange.getResponseHeaders().add(name, url((String) value) + "/token");
        case "retry_after", "dpop_nonce" ->
            exchange.getResponseHeaders().add(name.replace('_', '-'), (String) value);
        case "status", "body", "text", "silent" -> {}
        default -> throw new AssertionError("an answer has the unknown member " + name);
      }
    });
    int status = ((Number) answer.get("status")).intValue();
    String text =
        answer.get("text") instanceof String given
            ? given
            : Json.write(Json.object(answer.get("body")));
    byte[] body = text.getBytes(UTF_8);
    exchange.sendResponseHeaders(status, body.length);
    exchange.getResponseBody().write(body);
  }

  @Override
  public void close() {
    speak.complete(null);
    servers.values().forEach(server -> server.stop(0));
    threads.shutdown();
  }
}
