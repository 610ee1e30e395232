package exequatur.sdk.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Jose;
import java.net.URI;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;

/** An access token of a region. Do not keep it: ask the {@link Client} before each request. */
public final class Token {
  private final String value;
  private final String scope;
  private final Instant expiresAt;
  private final SigningKey proofKey;
  final Duration lifetime;
  final String refreshToken;

  /** Whether a service has refused the token, so that the client must not return it again. */
  volatile boolean isRefused;

  Token(String value, String scope, Duration lifetime, String refreshToken, SigningKey proofKey) {
    this.value = value;
    this.scope = scope;
    this.lifetime = lifetime;
    this.expiresAt = Instant.now().plus(lifetime);
    this.refreshToken = refreshToken;
    this.proofKey = proofKey;
  }

  /** Returns the token itself. Keep it out of logs. */
  public String value() {
    return value;
  }

  /** Returns its scopes, separated by spaces, if the region has named them. */
  public Optional<String> scope() {
    return Optional.ofNullable(scope);
  }

  /** Returns when it expires, by this machine's clock. */
  public Instant expiresAt() {
    return expiresAt;
  }

  /**
   * Returns the headers for one request: {@code Authorization}, and for a token that is bound to a
   * key a new {@code DPoP} proof.
   */
  public Map<String, String> headers(String method, URI uri) {
    if (proofKey == null) {
      return Map.of("Authorization", "Bearer " + value);
    }
    String proof = proofKey.proof(method, uri, Map.of("ath", Jose.sha256(value.getBytes(UTF_8))));
    return Map.of("Authorization", "DPoP " + value, "DPoP", proof);
  }

  /** Returns a copy of a request that has the {@link #headers headers}. */
  public HttpRequest authorize(HttpRequest request) {
    HttpRequest.Builder copy = HttpRequest.newBuilder(request, (name, text) -> true);
    headers(request.method(), request.uri()).forEach(copy::setHeader);
    return copy.build();
  }

  @Override
  public String toString() {
    return "Token[expires at " + expiresAt + "]";
  }
}
