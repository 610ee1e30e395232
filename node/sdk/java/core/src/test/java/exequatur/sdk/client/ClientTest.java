package exequatur.sdk.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.crypto.ECDSAVerifier;
import com.nimbusds.jose.jwk.Curve;
import com.nimbusds.jose.jwk.ECKey;
import com.nimbusds.jose.jwk.JWK;
import com.nimbusds.jose.jwk.OctetKeyPair;
import com.nimbusds.jose.jwk.gen.ECKeyGenerator;
import com.nimbusds.jose.util.Base64URL;
import com.nimbusds.jwt.SignedJWT;
import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.Signature;
import java.security.interfaces.EdECPrivateKey;
import java.time.Instant;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class ClientTest {
  private static final Service EU = Service.of("https://eu.example").inRegion("eu");
  private static final Service US = Service.of("https://us.example").inRegion("us");
  private static final Map<String, Object> HANG_UP = Map.of("hang_up", true);
  private static final Map<String, Object> LATE =
      Map.of(
          "silent", true, "status", 200, "body", Map.of("access_token", "late", "expires_in", 300));

  private final Regions regions = new Regions();

  @AfterEach
  void stop() {
    regions.close();
  }

  private static GlobalToken european(String name) {
    return GlobalToken.accessToken(
        Regions.globalToken(
            Map.of(
                "iss",
                "https://login.example",
                "sub",
                name,
                "address",
                Map.of("home/region", "EU"))));
  }

  private static GlobalToken american(String name) {
    return GlobalToken.accessToken(
        Regions.globalToken(Map.of("iss", "https://staff.example", "sub", name)));
  }

  private static ECKey newKey() throws Exception {
    return new ECKeyGenerator(Curve.P_256).algorithm(JWSAlgorithm.ES256).keyID("k").generate();
  }

  private static Map<String, Object> verified(String text, ECKey key) throws Exception {
    SignedJWT jwt = SignedJWT.parse(text);
    assertTrue(jwt.verify(new ECDSAVerifier(key.toPublicJWK())));
    assertTrue(jwt.getHeader().getJWK() == null || !jwt.getHeader().getJWK().isPrivate());
    return jwt.getPayload().toJSONObject();
  }

  private static List<String> tokensOf(Client client, String... people) {
    return Stream.of(people).map(name -> client.tokenFor(US, american(name)).value()).toList();
  }

  @Test
  void simultaneousCallsShareARequestAndHoldUpNobodyElse() throws Exception {
    regions.answer(Map.of("eu", List.of(LATE)));
    Client client = regions.client().build();
    List<CompletableFuture<Token>> calls =
        Stream.generate(() -> client.tokenForAsync(EU, european("ada"))).limit(8).toList();
    regions.await("eu exchange");
    assertEquals("eu 1", client.tokenFor(EU, european("grace")).value());
    calls.get(0).cancel(true);
    regions.speak.complete(null);
    for (CompletableFuture<Token> call : calls.subList(1, calls.size())) {
      assertEquals("late", call.get().value());
    }
    assertEquals(List.of("eu exchange", "eu exchange"), regions.lines());
  }

  @Test
  void aTokenIsUsedWhileAnotherCallerRenewsIt() throws Exception {
    Client client = regions.client().build();
    client.tokenFor(EU, european("ada"));
    regions.seconds.addAndGet(241);
    regions.answer(Map.of("eu", List.of(LATE)));
    CompletableFuture<Token> renewal = client.tokenForAsync(EU, european("ada"));
    assertEquals("eu 1", client.tokenFor(EU, european("ada")).value());
    regions.speak.complete(null);
    assertEquals("late", renewal.get().value());
  }

  @Test
  void aLateRefusalDoesNotDropTheNextToken() {
    Client client = regions.client().build();
    Token first = client.tokenFor(US, american("ada"));
    client.refused(first);
    assertEquals(List.of("us 2"), tokensOf(client, "ada"));
    client.refused(first);
    assertEquals(List.of("us 2"), tokensOf(client, "ada"));
    client.refused(US, american("ada"));
    assertEquals(List.of("us 3"), tokensOf(client, "ada"));
  }

  @Test
  void tokensAreKeptByGlobalTokenAndService() {
    Client client = regions.client().build();
    assertEquals(List.of("us 1", "us 2", "us 1"), tokensOf(client, "ada", "grace", "ada"));
    assertEquals("us 3", client.tokenFor(US.withScope("read"), american("ada")).value());
    assertEquals("us 4", client.tokenForItself(US).value());
  }

  @Test
  void theTokensThatWereUsedLastAreKept() {
    assertEquals(
        List.of("us 1", "us 2", "us 1", "us 3", "us 1", "us 4"),
        tokensOf(regions.client().keptMax(2).build(), "a", "b", "a", "c", "a", "b"));
  }

  @Test
  void theClientsOwnTokensAreKeptAndOutlastAnOutage() {
    Client client = regions.client().build();
    regions.answer(Map.of("eu", List.of(HANG_UP)));
    assertThrows(UnavailableException.class, () -> client.tokenForItself(EU));
    Token token = client.tokenForItself(EU);
    assertEquals("eu 1", client.tokenForItself(EU).value());
    assertEquals(List.of("eu own", "eu own"), regions.lines());
    client.refused(token);
    assertEquals("eu 2", client.tokenForItself(EU).value());
  }

  @Test
  void eachRequestHasANewAssertionAndAProofWithItsRegionsNonce() throws Exception {
    ECKey key = newKey();
    Map<String, Object> body = Map.of("error", "use_dpop_nonce");
    regions.answer(
        Map.of(
            "us", List.of(Map.of("status", 400, "dpop_nonce", "n1", "body", body)),
            "eu", List.of(Map.of("status", 400, "dpop_nonce", "n2", "body", body))));
    Token token =
        regions
            .client(Credentials.key("shop", key))
            .proofKey(key)
            .build()
            .tokenFor(EU, american("ada"));
    List<Regions.Request> received = regions.received();
    List<String> nonces = Arrays.asList(null, "n1", null, "n2");
    Set<Object> ids = new HashSet<>();
    for (int i = 0; i < nonces.size(); i++) {
      Regions.Request request = received.get(i);
      String url = regions.url(request.issuer());
      Map<String, Object> proof = verified(request.headers().get("DPoP").get(0), key);
      assertEquals(
          Arrays.asList("POST", url + "/token", nonces.get(i)),
          Arrays.asList(proof.get("htm"), proof.get("htu"), proof.get("nonce")));
      Map<String, Object> assertion = verified(request.form().get("client_assertion"), key);
      assertEquals(List.of("shop", url), List.of(assertion.get("sub"), assertion.get("aud")));
      assertTrue(ids.add(assertion.get("jti")));
      assertNull(request.headers().get("Authorization"));
    }
    HttpRequest call =
        token.authorize(
            HttpRequest.newBuilder(URI.create("https://eu.example/orders?page=2"))
                .header("Authorization", "old")
                .build());
    assertEquals(List.of("DPoP eu 1"), call.headers().allValues("Authorization"));
    Map<String, Object> proof = verified(call.headers().firstValue("DPoP").orElseThrow(), key);
    assertEquals(
        List.of("GET", "https://eu.example/orders", Jose.sha256("eu 1".getBytes(UTF_8))),
        List.of(proof.get("htm"), proof.get("htu"), proof.get("ath")));
  }

  @Test
  void anEd25519KeyNeedsNoOtherLibrary() throws Exception {
    KeyPair pair = KeyPairGenerator.getInstance("Ed25519").generateKeyPair();
    byte[] encoded = pair.getPublic().getEncoded();
    JWK key =
        new OctetKeyPair.Builder(
                Curve.Ed25519, Base64URL.encode(Arrays.copyOfRange(encoded, 12, 44)))
            .d(Base64URL.encode(((EdECPrivateKey) pair.getPrivate()).getBytes().orElseThrow()))
            .algorithm(JWSAlgorithm.EdDSA)
            .build();
    SignedJWT assertion =
        SignedJWT.parse(new SigningKey(key).assertion("shop", "https://eu.example"));
    Signature signature = Signature.getInstance("Ed25519");
    signature.initVerify(pair.getPublic());
    signature.update(assertion.getSigningInput());
    assertTrue(signature.verify(assertion.getSignature().decode()));
  }

  @Test
  void aBorderGrantHasTheScopeThePurposeAndTheTypeOfTheToken() {
    String text = Regions.globalToken(Map.of("iss", "https://staff.example"));
    regions
        .client()
        .build()
        .tokenFor(EU.withScope("a b").withPurpose("support"), GlobalToken.idToken(text));
    List<Regions.Request> received = regions.received();
    Map<String, String> grant = received.get(0).form();
    assertEquals(
        List.of(regions.url("eu"), "a b", "urn:ietf:params:oauth:token-type:id_token"),
        List.of(grant.get("audience"), grant.get("scope"), grant.get("subject_token_type")));
    assertEquals(
        Map.of("details", List.of(Map.of("type", "exequatur_purpose", "purpose", "support"))),
        Json.parseObject("{\"details\":" + grant.get("authorization_details") + "}"));
    assertEquals(Set.of("grant_type", "assertion", "resource"), received.get(1).form().keySet());
    assertEquals(
        List.of("Basic c2hvcDphK3NlY3JldA=="), received.get(1).headers().get("Authorization"));
  }

  @Test
  void attemptsThatAStandInCanServeAreObserved() {
    List<Attempt> seen = new CopyOnWriteArrayList<>();
    Client client = regions.client().observe(seen::add).build();
    regions.answer(
        Map.of("us", List.of(Map.of("status", 503, "retry_after", "0"), Map.of("status", 400))));
    assertThrows(ExequaturException.class, () -> client.tokenFor(US, american("ada")));
    client.tokenFor(US, american("ada"));
    regions.answer(Map.of("us", List.of(Map.of("status", 503))));
    assertThrows(UnavailableException.class, () -> client.tokenFor(EU, american("ada")));
    assertEquals(List.of(false, true), seen.stream().map(Attempt::served).toList());
    assertEquals(
        Map.of("client", "shop", "at", 1.5, "served", true),
        Json.parseObject(
            new Attempt(seen.get(0).client(), Instant.ofEpochMilli(1500), true).toJson()));
  }

  @Test
  void aWrongConfigurationIsRefusedAtOnce() throws Exception {
    Credentials secret = Credentials.secret("shop", "s");
    Federation plain =
        Federation.parse(
            """
            {"regions": {"uk": {"issuer": "http://127.0.0.1.uk.example"}},
             "home_regions": {}}
            """);
    ECKey key = newKey();
    JWK misfit = new ECKey.Builder(key).algorithm(JWSAlgorithm.RS256).build();
    HttpClient redirected =
        HttpClient.newBuilder().followRedirects(HttpClient.Redirect.NORMAL).build();
    Map<String, Runnable> faults =
        Map.of(
            "`uk` is not a region", () -> regions.client().credentials("uk", secret),
            "is not an HTTPS URL", () -> Client.builder(plain).credentials("uk", secret).build(),
            "no valid `regions`", () -> Federation.parse("{}"),
            "write `https://eu.example`",
                () ->
                    Client.builder(
                            Federation.parse(
                                """
                                {"regions": {"eu": {"issuer": "https://eu.example/"}}, "home_regions": {}}
                                """))
                        .credentials("eu", Credentials.secret("shop", "s"))
                        .build(),
            "follows redirects", () -> regions.client().httpClient(redirected),
            "must be a private JWK", () -> Credentials.key("shop", key.toPublicJWK()),
            "cannot sign with `RS256`", () -> Credentials.key("shop", misfit));
    faults.forEach((says, fault) -> {
      String message = assertThrows(IllegalArgumentException.class, fault::run).getMessage();
      assertTrue(message.contains(says), message);
    });
  }

  @Test
  void noTextShowsATokenOrASecret() {
    Token token = regions.client().build().tokenFor(US, american("ada"));
    String shown = token + " " + american("ada") + " " + Credentials.secret("shop", "a secret");
    for (String secret : List.of("us 1", "e30.", "a secret")) {
      assertFalse(shown.contains(secret), shown);
    }
  }
}
