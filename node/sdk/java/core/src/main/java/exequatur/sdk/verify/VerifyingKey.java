package exequatur.sdk.verify;

import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.JWSHeader;
import com.nimbusds.jose.JWSVerifier;
import com.nimbusds.jose.crypto.ECDSAVerifier;
import com.nimbusds.jose.crypto.RSASSAVerifier;
import com.nimbusds.jose.jwk.Curve;
import com.nimbusds.jose.jwk.ECKey;
import com.nimbusds.jose.jwk.JWK;
import com.nimbusds.jose.jwk.OctetKeyPair;
import com.nimbusds.jose.jwk.RSAKey;
import com.nimbusds.jose.util.Base64URL;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PublicKey;
import java.security.Signature;
import java.security.spec.X509EncodedKeySpec;
import java.text.ParseException;
import java.util.Collections;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * A public key. Nimbus verifies with it, except for Ed25519: there Nimbus needs Tink, and the JDK
 * needs nothing.
 */
final class VerifyingKey {
  private static final Map<String, List<String>> PUBLIC_MEMBERS =
      Map.of(
          "EC",
          List.of("kty", "crv", "x", "y"),
          "OKP",
          List.of("kty", "crv", "x"),
          "RSA",
          List.of("kty", "n", "e"));
  private static final Set<String> PRIVATE_MEMBERS =
      Set.of("d", "p", "q", "dp", "dq", "qi", "oth", "k");
  private static final Map<String, JWSHeader> HEADERS =
      Stream.of("ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "RS256", "RS384", "RS512")
          .collect(
              Collectors.toUnmodifiableMap(
                  name -> name, name -> new JWSHeader(JWSAlgorithm.parse(name))));
  private static final int RSA_BITS_MIN = 2048;
  private static final int ED25519_BYTES = 32;
  // What precedes the key in a SubjectPublicKeyInfo (RFC 8410 section 4).
  private static final String ED25519_PREFIX = "302a300506032b6570032100";

  private final JWK jwk;
  private final Check check;

  private interface Check {
    boolean passes(String algorithm, byte[] signed, byte[] signature)
        throws JOSEException, GeneralSecurityException;
  }

  /**
   * Reads the public members of a JWK. Throws IllegalArgumentException unless it is public and
   * valid.
   */
  VerifyingKey(Map<String, Object> members) {
    List<String> names = PUBLIC_MEMBERS.get(String.valueOf(members.get("kty")));
    if (names == null || !Collections.disjoint(PRIVATE_MEMBERS, members.keySet())) {
      throw new IllegalArgumentException("the key is not a public key");
    }
    Map<String, Object> publicMembers = new HashMap<>(members);
    publicMembers.keySet().retainAll(names);
    try {
      jwk = JWK.parse(publicMembers);
      check = checkWith(jwk);
    } catch (ParseException | JOSEException | GeneralSecurityException | RuntimeException e) {
      // The sender of a proof chooses the key, and Nimbus reports some faults by unchecked
      // exceptions.
      throw new IllegalArgumentException("the key is not valid", e);
    }
  }

  boolean verifies(String algorithm, byte[] signed, byte[] signature) {
    try {
      return check.passes(algorithm, signed, signature);
    } catch (JOSEException | GeneralSecurityException e) {
      return false;
    }
  }

  /** Compares the thumbprint of RFC 7638. */
  boolean hasThumbprint(String thumbprint) {
    try {
      return jwk.computeThumbprint().toString().equals(thumbprint);
    } catch (JOSEException e) {
      return false;
    }
  }

  private static Check checkWith(JWK jwk) throws JOSEException, GeneralSecurityException {
    if (jwk instanceof OctetKeyPair pair) {
      return checkWithEd25519(pair);
    }
    if (jwk instanceof RSAKey rsa
        && rsa.getModulus().decodeToBigInteger().bitLength() < RSA_BITS_MIN) {
      throw new GeneralSecurityException("an RSA key has fewer than " + RSA_BITS_MIN + " bits");
    }
    JWSVerifier verifier =
        jwk instanceof ECKey ec ? new ECDSAVerifier(ec) : new RSASSAVerifier(jwk.toRSAKey());
    return (algorithm, signed, signature) ->
        HEADERS.containsKey(algorithm)
            && verifier.verify(HEADERS.get(algorithm), signed, Base64URL.encode(signature));
  }

  private static Check checkWithEd25519(OctetKeyPair pair) throws GeneralSecurityException {
    byte[] point = pair.getDecodedX();
    if (!Curve.Ed25519.equals(pair.getCurve()) || point.length != ED25519_BYTES) {
      throw new GeneralSecurityException("the key is not one of Ed25519");
    }
    byte[] encoded = HexFormat.of().parseHex(ED25519_PREFIX + HexFormat.of().formatHex(point));
    PublicKey key =
        KeyFactory.getInstance("Ed25519").generatePublic(new X509EncodedKeySpec(encoded));
    return (algorithm, signed, signature) -> {
      // Some versions of the JDK ignore a zero byte after the signature.
      if (!algorithm.equals("Ed25519") || signature.length != 2 * ED25519_BYTES) {
        return false;
      }
      Signature verifier = Signature.getInstance("Ed25519");
      verifier.initVerify(key);
      verifier.update(signed);
      return verifier.verify(signature);
    };
  }
}
