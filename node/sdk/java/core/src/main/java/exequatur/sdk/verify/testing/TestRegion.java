package exequatur.sdk.verify.testing;

import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import exequatur.sdk.verify.Transport;
import exequatur.sdk.verify.Verifier;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.PrivateKey;
import java.security.SecureRandom;
import java.security.Signature;
import java.security.spec.NamedParameterSpec;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.zip.DeflaterOutputStream;

/**
 * A region for the tests of a service, without a process and without a network.
 *
 * <pre>{@code
 * TestRegion region = new TestRegion();
 * Verifier verifier = region.verifier().build();
 * String token = region.token("orders:read");
 * verifier.verify(Request.bearer(token), "orders:read");
 * region.revoke(token); // The same call now throws.
 * }</pre>
 *
 * <p>Only its own verifiers accept its tokens. The same issuer and seed give the same keys, ids and
 * indexes.
 */
public final class TestRegion {
  private static final int LIST_SIZE = 1 << 20;
  // Odd, so that a million tokens have a million different indexes.
  private static final int INDEX_STEP = 648_055;

  private final String issuer;
  private final String audience;
  private final String seed;
  private final String list;
  private final PrivateKey key;
  private final Map<String, Object> jwk;
  private final byte[] statuses = new byte[LIST_SIZE / 8];
  private final List<Transport.Listener> listeners = new ArrayList<>();
  private long issued;
  private Instant cutOffSince;

  /**
   * Creates the region {@code https://region.test} for the service {@code https://service.test}.
   */
  public TestRegion() {
    this("https://region.test", "https://service.test", 0);
  }

  /** Creates a region that issues tokens for one service. */
  public TestRegion(String issuer, String audience, long seed) {
    this.issuer = issuer;
    this.audience = audience;
    this.seed = Jose.sha256((issuer + " " + seed).getBytes(UTF_8));
    byte[] secret = Jose.decode(this.seed);
    list = issuer + "/statuslists/" + HexFormat.of().formatHex(secret, 0, 8);
    KeyPair pair = keyPair(secret);
    key = pair.getPrivate();
    byte[] encoded = pair.getPublic().getEncoded();
    byte[] point = Arrays.copyOfRange(encoded, encoded.length - 32, encoded.length);
    jwk =
        Map.of(
            "kty",
            "OKP",
            "crv",
            "Ed25519",
            "x",
            Jose.encode(point),
            "kid",
            Jose.sha256(point),
            "alg",
            "EdDSA");
  }

  /** Returns the {@code iss} of its tokens. */
  public String issuer() {
    return issuer;
  }

  /** Returns the {@code aud} of its tokens. */
  public String audience() {
    return audience;
  }

  /** Returns the builder of a verifier that reads the documents of this region. */
  public Verifier.Builder verifier() {
    return Verifier.builder(issuer, audience).transport(transport());
  }

  /** Returns the documents of this region, for a builder that other code has made. */
  public Transport transport() {
    return new Documents();
  }

  /** Returns an access token of {@code alice} for five minutes. Spaces separate scopes. */
  public String token(String scope) {
    return token(scope, Map.of());
  }

  /**
   * Returns such a token with further claims. They may replace its own, such as {@code sub} and
   * {@code exp}. A claim that is null is left out: a stand-in's token has no {@code status}.
   */
  public synchronized String token(String scope, Map<String, ?> claims) {
    issued++;
    long now = Instant.now().getEpochSecond();
    Map<String, Object> all = new LinkedHashMap<>();
    all.put("iss", issuer);
    all.put("sub", "alice");
    all.put("aud", audience);
    all.put("client_id", "test-client");
    all.put("iat", now);
    all.put("exp", now + 300);
    all.put("jti", Jose.sha256((seed + issued).getBytes(UTF_8)));
    all.put("scope", scope);
    all.put(
        "status",
        Map.of("status_list", Map.of("idx", issued * INDEX_STEP % LIST_SIZE, "uri", list)));
    all.putAll(claims);
    all.values().removeIf(Objects::isNull);
    return sign("at+jwt", all);
  }

  /**
   * Revokes a token. The verifiers of this region learn it at once.
   *
   * @throws IllegalArgumentException if the token is not in this region's list
   */
  public synchronized void revoke(String token) {
    Map<String, Object> claims = Jose.unverifiedClaims(token).orElse(Map.of());
    Map<String, Object> reference =
        Json.object(Json.object(claims.get("status")).get("status_list"));
    if (!list.equals(reference.get("uri")) || !(reference.get("idx") instanceof Long index)) {
      throw new IllegalArgumentException(
          "the token is not in this region's list: pass one that its `token` has returned");
    }
    int bit = index.intValue();
    statuses[bit / 8] |= (byte) (1 << (bit % 8));
    tell("revoked", Map.of("list", list, "index", index));
  }

  /**
   * Cuts the region off from the other ones, since that long ago. After 150 s, revocations count as
   * unknown.
   */
  public synchronized void cutOff(Duration ago) {
    cutOffSince = Instant.now().minus(ago);
    tell("reset", Map.of());
  }

  /** Ends {@link #cutOff}. */
  public synchronized void reconnect() {
    cutOffSince = null;
    tell("reset", Map.of());
  }

  private void tell(String name, Map<String, Object> data) {
    listeners.forEach(listener -> listener.onEvent(name, "", data));
  }

  private synchronized String statusList() throws IOException {
    ByteArrayOutputStream packed = new ByteArrayOutputStream();
    try (DeflaterOutputStream stream = new DeflaterOutputStream(packed)) {
      stream.write(statuses);
    }
    long now = Instant.now().getEpochSecond();
    Map<String, Object> claims = new LinkedHashMap<>();
    claims.put("iss", issuer);
    claims.put("sub", list);
    claims.put("iat", now);
    claims.put("exp", now + 300);
    claims.put("ttl", 60);
    claims.put("as_of", cutOffSince == null ? now : cutOffSince.getEpochSecond());
    claims.put("status_list", Map.of("bits", 1, "lst", Jose.encode(packed.toByteArray())));
    return sign("statuslist+jwt", claims);
  }

  private String sign(String type, Map<String, Object> claims) {
    String signed =
        encode(Map.of("alg", "EdDSA", "kid", jwk.get("kid"), "typ", type)) + "." + encode(claims);
    try {
      Signature signer = Signature.getInstance("Ed25519");
      signer.initSign(key);
      signer.update(signed.getBytes(UTF_8));
      return signed + "." + Jose.encode(signer.sign());
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException("this Java platform cannot sign with Ed25519", e);
    }
  }

  private static String encode(Map<String, ?> object) {
    return Jose.encode(Json.write(object).getBytes(UTF_8));
  }

  /**
   * The JDK derives a public key only while it generates a pair, so the secret poses as randomness.
   */
  private static KeyPair keyPair(byte[] secret) {
    try {
      KeyPairGenerator generator = KeyPairGenerator.getInstance("Ed25519");
      generator.initialize(
          NamedParameterSpec.ED25519,
          new SecureRandom() {
            private static final long serialVersionUID = 1L;

            @Override
            public void nextBytes(byte[] bytes) {
              System.arraycopy(secret, 0, bytes, 0, bytes.length);
            }
          });
      return generator.generateKeyPair();
    } catch (GeneralSecurityException e) {
      throw new IllegalStateException("this Java platform has no Ed25519", e);
    }
  }

  private final class Documents implements Transport {
    @Override
    public Optional<byte[]> get(String url, int bytesMax) throws IOException {
      String document = null;
      if (url.equals(list)) {
        document = statusList();
      } else if (url.equals(issuer + "/jwks")
          || url.equals(issuer + "/jwks/home")
          || url.equals(issuer + "/jwks/status-lists")) {
        document = Json.write(Map.of("keys", List.of(jwk)));
      } else if (url.equals(issuer + "/.well-known/openid-configuration")) {
        document =
            Json.write(
                Map.of(
                    "issuer",
                    issuer,
                    "jwks_uri",
                    issuer + "/jwks",
                    "home_jwks_uri",
                    issuer + "/jwks/home",
                    "status_list_jwks_uri",
                    issuer + "/jwks/status-lists",
                    "revocation_feed_endpoint",
                    issuer + "/revocations"));
      }
      return Optional.ofNullable(document).map(text -> text.getBytes(UTF_8));
    }

    @Override
    public void follow(String url, String authorization, String lastId, Listener listener) {
      // Events reach the verifiers through `attach`.
    }

    @Override
    public void attach(Listener listener) {
      synchronized (TestRegion.this) {
        listeners.add(listener);
      }
    }
  }
}
