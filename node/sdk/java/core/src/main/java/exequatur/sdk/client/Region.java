package exequatur.sdk.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;

import exequatur.sdk.internal.Http;
import exequatur.sdk.internal.Json;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;

/** A region, with the client's credentials there. */
final class Region {
  private static final String ASSERTION_TYPE =
      "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
  private static final int ANSWER_BYTES_MAX = 1 << 20;
  private static final Set<String> LOGIN_ENDED =
      Set.of("subject_token_expired", "refresh_token_unacceptable", "refresh_token_reused");

  final String name;
  final String issuer;
  final String clientId;
  private final Credentials credentials;
  private final SigningKey proofKey;
  private final Http http;
  private final Timing timing;
  private volatile String nonce;

  Region(
      String name,
      String issuer,
      Credentials credentials,
      SigningKey proofKey,
      Http http,
      Timing timing) {
    Http.requireIssuer(issuer);
    this.name = name;
    this.issuer = issuer;
    clientId = credentials.clientId;
    this.credentials = credentials;
    this.proofKey = proofKey;
    this.http = http;
    this.timing = timing;
  }

  /** Sends a token request. Parameters whose value is null are left out. */
  CompletableFuture<Token> request(Map<String, String> form) {
    return post(form)
        .thenCompose(answer ->
            "use_dpop_nonce".equals(answer.text("error")) ? post(form) : completedFuture(answer))
        .thenCompose(answer ->
            answer.status() == 200 && answer.text("access_token") != null
                ? completedFuture(token(answer))
                : failedFuture(refusal(answer)));
  }

  private CompletableFuture<Answer> post(Map<String, String> form) {
    URI uri = URI.create(issuer + "/token");
    HttpRequest.Builder request =
        HttpRequest.newBuilder(uri)
            .header("Accept", "application/json")
            .header("Content-Type", "application/x-www-form-urlencoded");
    Map<String, String> parameters = new HashMap<>(form);
    if (credentials.key == null) {
      request.header("Authorization", Http.basicAuthorization(clientId, credentials.secret));
    } else {
      parameters.put("client_assertion_type", ASSERTION_TYPE);
      parameters.put("client_assertion", credentials.key.assertion(clientId, issuer));
    }
    if (proofKey != null) {
      String last = nonce;
      request.header(
          "DPoP", proofKey.proof("POST", uri, last == null ? Map.of() : Map.of("nonce", last)));
    }
    request.POST(HttpRequest.BodyPublishers.ofString(encode(parameters)));
    return http.sendAsync(request, timing.answer(), ANSWER_BYTES_MAX)
        .handleAsync(
            (response, failure) -> {
              if (failure != null) {
                throw new UnavailableException(
                    "the region `%s` does not answer at %s (%s)"
                        .formatted(
                            name, issuer, Futures.cause(failure).getClass().getSimpleName()));
              }
              response.headers().firstValue("DPoP-Nonce").ifPresent(next -> nonce = next);
              return Answer.of(response);
            },
            Futures.STEPS);
  }

  private static String encode(Map<String, String> parameters) {
    StringJoiner body = new StringJoiner("&");
    parameters.forEach((name, value) -> {
      if (value != null) {
        body.add(name + "=" + URLEncoder.encode(value, UTF_8));
      }
    });
    return body.toString();
  }

  private Token token(Answer answer) {
    Duration lifetime = answer.seconds("expires_in");
    return new Token(
        answer.text("access_token"),
        answer.text("scope"),
        lifetime == null ? Duration.ZERO : lifetime,
        answer.text("refresh_token"),
        proofKey);
  }

  /** A redirect is a refusal like any other answer, because it could lead to another region. */
  private ExequaturException refusal(Answer answer) {
    int status = answer.status();
    String error = answer.text("error");
    String id = answer.text("error_id");
    String said = answer.text("error_description");
    String address = answer.text("error_uri");
    if (said == null) {
      said = "the answer has the status " + status + " and is not that of a region.";
    }
    String message =
        "the region `%s` issues no token: %s What to do: %s"
            .formatted(name, said, address == null ? issuer : address);
    if (status == 429 || status >= 500) {
      return new UnavailableException(message, error, id, answer.retryAfter());
    }
    if ("insufficient_user_authentication".equals(error)
        || (id != null && LOGIN_ENDED.contains(id))) {
      return new LoginNeededException(
          message, error, id, answer.text("acr_values"), answer.seconds("max_age"));
    }
    return new ExequaturException(message, error, id);
  }

  private record Answer(int status, Duration retryAfter, Map<String, Object> body) {
    static Answer of(HttpResponse<byte[]> response) {
      String wait = response.headers().firstValue("Retry-After").orElse("");
      Duration retryAfter =
          wait.matches("[0-9]{1,9}") ? Duration.ofSeconds(Long.parseLong(wait)) : null;
      try {
        return new Answer(response.statusCode(), retryAfter, Json.parseObject(response.body()));
      } catch (IllegalArgumentException e) {
        // A proxy may have answered for the region.
        return new Answer(response.statusCode(), retryAfter, Map.of());
      }
    }

    String text(String name) {
      return Json.string(body, name);
    }

    Duration seconds(String name) {
      return body.get(name) instanceof Number number
          ? Duration.ofSeconds(Math.max(0, Math.min(number.longValue(), Integer.MAX_VALUE)))
          : null;
    }
  }
}
