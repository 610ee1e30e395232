package exequatur.spring.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.JWSHeader;
import com.nimbusds.jose.JWSObject;
import com.nimbusds.jose.Payload;
import com.nimbusds.jose.crypto.RSASSASigner;
import com.nimbusds.jose.jwk.JWKSet;
import com.nimbusds.jose.jwk.RSAKey;
import com.nimbusds.jose.jwk.gen.RSAKeyGenerator;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import exequatur.sdk.internal.Json;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * An identity provider, the regions {@code eu} and {@code us}, and a service that answers with the
 * {@code Authorization} that it gets.
 */
final class World implements AutoCloseable {
  private static final String EXCHANGE = "urn:ietf:params:oauth:grant-type:token-exchange";

  record Request(String path, String authorization, Map<String, String> form) {}

  record Refusal(int status, Map<String, Object> body) {}

  final List<Request> requests = new CopyOnWriteArrayList<>();

  /** The values of {@code Authorization} that the service answers with 401. */
  final Set<String> revoked = ConcurrentHashMap.newKeySet();

  volatile Refusal refusal;
  private final AtomicInteger issued = new AtomicInteger();
  private final RSAKey key =
      new RSAKeyGenerator(2048).keyID("k").algorithm(JWSAlgorithm.RS256).generate();
  private final HttpServer server = HttpServer.create(new InetSocketAddress("localhost", 0), 0);
  private final Path folder;

  World(Path folder) throws IOException, JOSEException {
    this.folder = folder;
    server.createContext("/", this::serve);
    server.start();
    Files.writeString(folder.resolve("key.jwk"), key.toJSONString());
    Files.writeString(
        folder.resolve("federation.json"),
        """
        {"regions": {"eu": {"issuer": "URL/eu"},
                     "us": {"issuer": "URL/us"}},
         "home_regions": {"URL/idp": {"from": "/home", "map": {"eu": "eu", "us": "us"}}}}
        """
            .replace("URL", url("")));
  }

  String url(String path) {
    return "http://localhost:" + server.getAddress().getPort() + path;
  }

  private List<String> springProperties() {
    List<String> all =
        new ArrayList<>(
            List.of("server.port=0", "spring.main.banner-mode=off", "logging.level.root=off"));
    for (String property :
        List.of(
            "provider.eu.issuer-uri=" + url("/eu"),
            "provider.us.token-uri=" + url("/us/token"),
            "provider.idp.authorization-uri=" + url("/idp/authorize"),
            "provider.idp.token-uri=" + url("/idp/token"),
            "provider.idp.jwk-set-uri=" + url("/idp/jwks"),
            "registration.idp.client-id=shop",
            "registration.idp.client-secret=idp-secret",
            "registration.idp.authorization-grant-type=authorization_code",
            "registration.idp.redirect-uri={baseUrl}/login/oauth2/code/idp",
            "registration.idp.scope=openid",
            "registration.orders.provider=eu",
            "registration.orders.client-id=shop",
            "registration.orders.client-secret=eu-secret",
            "registration.orders.authorization-grant-type=" + EXCHANGE,
            "registration.orders.scope=orders:read",
            "registration.job.provider=eu",
            "registration.job.client-id=job",
            "registration.job.authorization-grant-type=client_credentials",
            "registration.foreign.provider=idp",
            "registration.foreign.client-id=shop",
            "registration.foreign.authorization-grant-type=" + EXCHANGE)) {
      all.add("spring.security.oauth2.client." + property);
    }
    return all;
  }

  String[] properties(String... more) {
    List<String> all = springProperties();
    all.add("exequatur.client.federation=" + folder.resolve("federation.json").toUri());
    all.add("exequatur.client.key=" + folder.resolve("key.jwk").toUri());
    all.add("exequatur.client.regions.us.client-id=shop-us");
    all.add("exequatur.client.regions.us.client-secret=us-secret");
    all.add("exequatur.client.registrations.orders.resource=https://orders.example");
    all.addAll(List.of(more));
    return all.toArray(String[]::new);
  }

  /** Returns a new global token. All are of the same user. */
  String globalToken(String home) {
    return signed(Map.of("home", home));
  }

  private String signed(Map<String, Object> more) {
    long now = Instant.now().getEpochSecond();
    Map<String, Object> claims = new HashMap<>(more);
    claims.putAll(
        Map.of(
            "iss",
            url("/idp"),
            "sub",
            "ada",
            "aud",
            "shop",
            "iat",
            now,
            "exp",
            now + 3600,
            "jti",
            UUID.randomUUID().toString()));
    JWSObject token = new JWSObject(new JWSHeader(JWSAlgorithm.RS256), new Payload(claims));
    try {
      token.sign(new RSASSASigner(key));
    } catch (JOSEException e) {
      throw new IllegalStateException(e);
    }
    return token.serialize();
  }

  List<Request> at(String path) {
    return requests.stream().filter(request -> request.path().equals(path)).toList();
  }

  void reset() {
    requests.clear();
    refusal = null;
  }

  private void serve(HttpExchange exchange) throws IOException {
    try (exchange) {
      String path = exchange.getRequestURI().getPath();
      String query = exchange.getRequestURI().getRawQuery();
      Map<String, String> form =
          parse(
              query != null ? query : new String(exchange.getRequestBody().readAllBytes(), UTF_8));
      String authorization = String.valueOf(exchange.getRequestHeaders().getFirst("Authorization"));
      requests.add(new Request(path, authorization, form));
      switch (path) {
        case "/service" ->
            send(exchange, revoked.contains(authorization) ? 401 : 200, authorization);
        case "/idp/jwks" -> send(exchange, 200, new JWKSet(key).toString());
        case "/idp/authorize" -> {
          // The code is the nonce, so that the provider needs no memory.
          String answer =
              "?code="
                  + form.get("nonce")
                  + "&state="
                  + URLEncoder.encode(form.get("state"), UTF_8);
          exchange.getResponseHeaders().add("Location", form.get("redirect_uri") + answer);
          send(exchange, 302, "");
        }
        case "/idp/token" -> {
          String idToken = signed(Map.of("home", "eu", "nonce", form.get("code")));
          send(
              exchange,
              200,
              Json.write(
                  Map.of(
                      "access_token",
                      "opaque-" + form.get("code"),
                      "token_type",
                      "Bearer",
                      "expires_in",
                      3600,
                      "id_token",
                      idToken)));
        }
        case "/eu/token", "/us/token" -> issue(exchange, path);
        default -> send(exchange, 503, "");
      }
    }
  }

  private void issue(HttpExchange exchange, String path) throws IOException {
    Refusal given = refusal;
    if (given != null) {
      if (given.status() == 503) {
        exchange.getResponseHeaders().add("Retry-After", "60");
      }
      send(exchange, given.status(), Json.write(given.body()));
    } else {
      String token = path.substring(1).replace("/token", "-" + issued.incrementAndGet());
      send(exchange, 200, Json.write(Map.of("access_token", token, "expires_in", 300)));
    }
  }

  private static Map<String, String> parse(String text) {
    Map<String, String> form = new HashMap<>();
    for (String pair : text.split("&", -1)) {
      String[] parts = pair.split("=", 2);
      if (parts.length == 2) {
        form.put(parts[0], URLDecoder.decode(parts[1], UTF_8));
      }
    }
    return form;
  }

  private static void send(HttpExchange exchange, int status, String text) throws IOException {
    byte[] body = text.getBytes(UTF_8);
    exchange.getResponseHeaders().add("Content-Type", "application/json");
    exchange.sendResponseHeaders(status, body.length == 0 ? -1 : body.length);
    if (body.length > 0) {
      exchange.getResponseBody().write(body);
    }
  }

  @Override
  public void close() {
    server.stop(0);
  }
}
