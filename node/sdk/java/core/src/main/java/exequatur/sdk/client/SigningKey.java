package exequatur.sdk.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.JWSHeader;
import com.nimbusds.jose.JWSSigner;
import com.nimbusds.jose.crypto.ECDSASigner;
import com.nimbusds.jose.crypto.RSASSASigner;
import com.nimbusds.jose.jwk.Curve;
import com.nimbusds.jose.jwk.ECKey;
import com.nimbusds.jose.jwk.JWK;
import com.nimbusds.jose.jwk.OctetKeyPair;
import com.nimbusds.jose.jwk.RSAKey;
import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import java.net.URI;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.spec.EdECPrivateKeySpec;
import java.security.spec.NamedParameterSpec;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.UUID;

/** A private key that signs client assertions and proofs of possession. */
final class SigningKey {
  private static final long ASSERTION_SECONDS = 60;

  private interface Signer {
    byte[] sign(byte[] input) throws JOSEException, GeneralSecurityException;
  }

  private final String algorithm;
  private final JWK publicKey;
  private final Signer signer;

  SigningKey(JWK key) {
    if (key.getAlgorithm() == null || !key.isPrivate()) {
      throw new IllegalArgumentException("the key must be a private JWK with the member `alg`");
    }
    algorithm = key.getAlgorithm().getName();
    try {
      signer = signer(key, JWSAlgorithm.parse(algorithm));
      // A key that does not fit its algorithm fails now, and not at the first request.
      signer.sign(new byte[1]);
    } catch (JOSEException | GeneralSecurityException e) {
      throw new IllegalArgumentException(
          "the key cannot sign with `%s`: use an EC, RSA or Ed25519 key that fits its `alg`"
              .formatted(algorithm),
          e);
    }
    publicKey = key.toPublicJWK();
  }

  private static Signer signer(JWK key, JWSAlgorithm algorithm)
      throws JOSEException, GeneralSecurityException {
    if (key instanceof OctetKeyPair pair
        && Curve.Ed25519.equals(pair.getCurve())
        && Set.of("EdDSA", "Ed25519").contains(algorithm.getName())) {
      // Nimbus would need the library Tink for this curve.
      PrivateKey secret =
          KeyFactory.getInstance("Ed25519")
              .generatePrivate(
                  new EdECPrivateKeySpec(NamedParameterSpec.ED25519, pair.getDecodedD()));
      return input -> {
        Signature signature = Signature.getInstance("Ed25519");
        signature.initSign(secret);
        signature.update(input);
        return signature.sign();
      };
    }
    JWSSigner signer;
    if (key instanceof ECKey ec) {
      signer = new ECDSASigner(ec);
    } else if (key instanceof RSAKey rsa) {
      signer = new RSASSASigner(rsa);
    } else {
      throw new JOSEException("the type of the key is " + key.getKeyType());
    }
    JWSHeader header = new JWSHeader(algorithm);
    return input -> signer.sign(header, input).decode();
  }

  /** Returns a client assertion (RFC 7523). Regions accept only their issuer as its audience. */
  String assertion(String clientId, String issuer) {
    Map<String, Object> header = new HashMap<>(Map.of("typ", "client-authentication+jwt"));
    if (publicKey.getKeyID() != null) {
      header.put("kid", publicKey.getKeyID());
    }
    long expires = Instant.now().getEpochSecond() + ASSERTION_SECONDS;
    return sign(header, Map.of("iss", clientId, "sub", clientId, "aud", issuer, "exp", expires));
  }

  /** Returns a proof of possession for one request (RFC 9449). */
  String proof(String method, URI uri, Map<String, String> more) {
    Map<String, Object> claims = new HashMap<>(more);
    claims.put("htm", method);
    claims.put("htu", uri.toASCIIString().split("[?#]", 2)[0]);
    return sign(Map.of("typ", "dpop+jwt", "jwk", publicKey.toJSONObject()), claims);
  }

  private String sign(Map<String, ?> header, Map<String, ?> claims) {
    String id = UUID.randomUUID().toString();
    String input =
        encode(header, Map.of("alg", algorithm))
            + "."
            + encode(claims, Map.of("jti", id, "iat", Instant.now().getEpochSecond()));
    try {
      return input + "." + Jose.encode(signer.sign(input.getBytes(UTF_8)));
    } catch (JOSEException | GeneralSecurityException e) {
      throw new IllegalStateException("the key has failed to sign", e);
    }
  }

  private static String encode(Map<String, ?> members, Map<String, ?> more) {
    Map<String, Object> all = new HashMap<>(members);
    all.putAll(more);
    return Jose.encode(Json.write(all).getBytes(UTF_8));
  }
}
