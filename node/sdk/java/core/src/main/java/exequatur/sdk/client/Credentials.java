package exequatur.sdk.client;

import com.nimbusds.jose.jwk.JWK;
import java.util.Objects;

/** How a client authenticates in one region. */
public final class Credentials {
  final String clientId;

  /** Exactly one of the secret and the key is null. */
  final String secret;

  final SigningKey key;

  private Credentials(String clientId, String secret, SigningKey key) {
    this.clientId = Objects.requireNonNull(clientId, "clientId");
    this.secret = secret;
    this.key = key;
  }

  /** Returns credentials for {@code client_secret_basic}. */
  public static Credentials secret(String clientId, String secret) {
    return new Credentials(clientId, Objects.requireNonNull(secret, "secret"), null);
  }

  /**
   * Returns credentials for {@code private_key_jwt} (RFC 7523). Each request has a new assertion,
   * which only the region that receives it accepts.
   *
   * @param key a private EC, RSA or Ed25519 key with {@code alg} and {@code kid}
   * @throws IllegalArgumentException if the key cannot sign
   */
  public static Credentials key(String clientId, JWK key) {
    return new Credentials(clientId, null, new SigningKey(key));
  }

  @Override
  public String toString() {
    return "Credentials[" + clientId + "]";
  }
}
