package exequatur.sdk.verify;

import exequatur.sdk.internal.Json;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** A key of an issuer's JWK set. It verifies only the algorithm that the set names for it. */
record PublishedKey(String id, Map<String, Object> jwk, String algorithm, VerifyingKey key) {
  /**
   * Returns the usable keys of a set by their ids. Unchanged keys are taken from {@code previous},
   * so that their tokens stay verified.
   *
   * @throws IllegalArgumentException if no key is usable
   */
  static Map<String, PublishedKey> readSet(
      byte[] text, Map<String, PublishedKey> previous, String purpose) {
    Map<String, PublishedKey> keys = new HashMap<>();
    if (Json.parseObject(text).get("keys") instanceof List<?> entries) {
      for (Object entry : entries) {
        read(Json.object(entry), previous).ifPresent(key -> keys.put(key.id, key));
      }
    }
    if (keys.isEmpty()) {
      throw new IllegalArgumentException("the issuer publishes no key that can verify " + purpose);
    }
    return Map.copyOf(keys);
  }

  private static Optional<PublishedKey> read(
      Map<String, Object> jwk, Map<String, PublishedKey> previous) {
    String id = Json.string(jwk, "kid");
    String algorithm = Json.string(jwk, "alg");
    if (id == null || algorithm == null || !"sig".equals(jwk.getOrDefault("use", "sig"))) {
      return Optional.empty();
    }
    PublishedKey known = previous.get(id);
    if (known != null && known.jwk.equals(jwk)) {
      return Optional.of(known);
    }
    try {
      return Optional.of(new PublishedKey(id, jwk, Jws.modern(algorithm), new VerifyingKey(jwk)));
    } catch (IllegalArgumentException e) {
      return Optional.empty(); // RFC 7517 section 5
    }
  }

  boolean hasSigned(Jws signed) {
    return signed.algorithm().equals(algorithm) && signed.isSignedWith(key);
  }
}
