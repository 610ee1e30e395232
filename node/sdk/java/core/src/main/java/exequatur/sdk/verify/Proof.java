package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Json;
import java.util.HexFormat;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A valid proof of possession (DPoP, RFC 9449): the thumbprint of its key, its {@code jti} and its
 * {@code iat}.
 */
record Proof(String key, String id, long issued) {
  /** How far the clocks of two machines may be apart. */
  static final long CLOCKS_APART_SECONDS = 60;

  private static final int LENGTH_MAX = 16 * 1024;
  private static final int ID_BYTES_MAX = 512;
  private static final Pattern URL = Pattern.compile("(?i)(https?)://([^/?#]*)/?([^?#]*)");
  private static final Pattern ENCODED = Pattern.compile("%([0-9a-fA-F]{2})?");
  // Their encoded form has another meaning in a path (RFC 3986 section 2.2). Some servers read a
  // backslash as `/`.
  private static final String DELIMITERS = "/?#:@!$&'()*+,;=%\\";

  /** Checks a proof as RFC 9449 section 4.3 requires. */
  static Proof check(
      String text, String method, String url, String tokenHash, String thumbprint, long now)
      throws RefusalException {
    Jws proof;
    VerifyingKey key;
    try {
      proof = new Jws(text, LENGTH_MAX);
      key = new VerifyingKey(Json.object(proof.header().get("jwk")));
    } catch (IllegalArgumentException e) {
      throw RefusalException.invalidProof("it is not a JWS with a public key");
    }
    Map<String, Object> claims = proof.claims();
    require("typ", proof.type().equals("dpop+jwt"));
    require("signature", proof.isSignedWith(key));
    require("jwk", key.hasThumbprint(thumbprint));
    require("htm", method.equals(claims.get("htm")));
    Optional<String> address =
        Optional.ofNullable(Json.string(claims, "htu")).flatMap(Proof::normalize);
    require("htu", address.isPresent() && address.equals(normalize(url)));
    require("ath", tokenHash.equals(claims.get("ath")));
    require("iat", claims.get("iat") instanceof Number);
    long issued = Claims.seconds(claims.get("iat"));
    require("iat", Math.abs(issued - now) <= CLOCKS_APART_SECONDS);
    String id = Json.string(claims, "jti");
    require("jti", id != null && !id.isEmpty() && id.getBytes(UTF_8).length <= ID_BYTES_MAX);
    return new Proof(thumbprint, id, issued);
  }

  static void require(String name, boolean isRight) throws RefusalException {
    if (!isRight) {
      throw RefusalException.invalidProof("`" + name + "`");
    }
  }

  /**
   * Removes query and fragment, and normalises what clients write differently (RFC 3986 section
   * 6.2.2).
   */
  private static Optional<String> normalize(String url) {
    Matcher parts = URL.matcher(url);
    if (!parts.lookingAt()) {
      return Optional.empty();
    }
    String scheme = parts.group(1).toLowerCase(Locale.ROOT);
    String host =
        parts
            .group(2)
            .toLowerCase(Locale.ROOT)
            .replaceFirst(scheme.equals("https") ? ":443\\z" : ":80\\z", "");
    // One character for each byte, so that a letter equals its encoded form.
    String bytes = new String(parts.group(3).getBytes(UTF_8), ISO_8859_1);
    String path =
        ENCODED
            .matcher(bytes)
            .replaceAll(match -> Matcher.quoteReplacement(decode(match.group(1))));
    return Optional.of(scheme + "://" + host + "/" + path);
  }

  /**
   * Decodes all but delimiters: {@code /a/b} and {@code /a%2Fb} are different resources. A lone
   * {@code %} is {@code %25}.
   */
  private static String decode(String digits) {
    int value = digits == null ? '%' : HexFormat.fromHexDigits(digits);
    return DELIMITERS.indexOf(value) >= 0
        ? "%" + HexFormat.of().toHexDigits((byte) value)
        : Character.toString(value);
  }
}
