package exequatur.sdk.internal;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Base64;
import java.util.Map;
import java.util.Optional;

/** The encodings of JOSE (RFC 7515). */
public final class Jose {
  private Jose() {}

  /** Returns base64url without padding. */
  public static String encode(byte[] bytes) {
    return Base64.getUrlEncoder().withoutPadding().encodeToString(bytes);
  }

  /**
   * Reads base64url. Unlike Nimbus, it skips no foreign characters.
   *
   * @throws IllegalArgumentException for any other text
   */
  public static byte[] decode(String text) {
    return Base64.getUrlDecoder().decode(text);
  }

  /** Returns SHA-256 in base64url, as in {@code ath} and in thumbprints. */
  public static String sha256(byte[] bytes) {
    try {
      return encode(MessageDigest.getInstance("SHA-256").digest(bytes));
    } catch (NoSuchAlgorithmException e) {
      throw new IllegalStateException("every Java platform has SHA-256", e);
    }
  }

  /** Returns the claims of a JWT without checking its signature, or nothing for another token. */
  public static Optional<Map<String, Object>> unverifiedClaims(String token) {
    String[] parts = token.split("\\.", 3);
    try {
      return parts.length < 2 ? Optional.empty() : Optional.of(Json.parseObject(decode(parts[1])));
    } catch (IllegalArgumentException e) {
      return Optional.empty();
    }
  }
}
