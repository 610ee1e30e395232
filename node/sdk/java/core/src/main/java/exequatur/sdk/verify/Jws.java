package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import java.util.Locale;
import java.util.Map;

/**
 * A compact JWS of a JSON object. Its content is not verified until {@link #isSignedWith} says so.
 */
final class Jws {
  // The header of a proof contains its key.
  private static final int HEADER_LENGTH_MAX = 2048;

  private final Map<String, Object> header;
  private final Map<String, Object> claims;
  private final String signed;
  private final byte[] signature;

  /** Throws IllegalArgumentException for any other text. */
  Jws(String text, int lengthMax) {
    int first = text.indexOf('.');
    int last = text.lastIndexOf('.');
    if (text.length() > lengthMax || first == last || first > HEADER_LENGTH_MAX) {
      throw new IllegalArgumentException("the text is not a compact JWS of acceptable length");
    }
    header = Json.parseObject(decode(text.substring(0, first)));
    claims = Json.parseObject(decode(text.substring(first + 1, last)));
    signature = decode(text.substring(last + 1));
    signed = text.substring(0, last);
    if (!header.containsKey("alg") || header.containsKey("crit") || header.containsKey("b64")) {
      throw new IllegalArgumentException("the header lacks `alg`, or has a critical extension");
    }
  }

  /**
   * The JDK ignores padding and the spare bits of the last character. One signature would then have
   * several spellings, which get past a list of tokens that a service has used or blocked.
   */
  private static byte[] decode(String part) {
    byte[] bytes = Jose.decode(part);
    if (!Jose.encode(bytes).equals(part)) {
      throw new IllegalArgumentException("a part of the JWS is not canonical base64url");
    }
    return bytes;
  }

  /** Returns the fully specified name of an algorithm (RFC 9864). */
  static String modern(String algorithm) {
    return algorithm.equals("EdDSA") ? "Ed25519" : algorithm;
  }

  Map<String, Object> header() {
    return header;
  }

  Map<String, Object> claims() {
    return claims;
  }

  String keyId() {
    return parameter("kid");
  }

  String algorithm() {
    return modern(parameter("alg"));
  }

  /** Returns the type in the form that RFC 7515 section 4.1.9 compares. */
  String type() {
    String type = parameter("typ").toLowerCase(Locale.ROOT);
    return type.startsWith("application/") ? type.substring("application/".length()) : type;
  }

  boolean isSignedWith(VerifyingKey key) {
    return key.verifies(algorithm(), signed.getBytes(UTF_8), signature);
  }

  private String parameter(String name) {
    return header.get(name) instanceof String value ? value : "";
  }
}
