package exequatur.spring.service;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.core.AppenderBase;
import com.nimbusds.jose.JOSEException;
import com.nimbusds.jose.JOSEObjectType;
import com.nimbusds.jose.JWSAlgorithm;
import com.nimbusds.jose.JWSHeader;
import com.nimbusds.jose.JWSObject;
import com.nimbusds.jose.Payload;
import com.nimbusds.jose.crypto.ECDSASigner;
import com.nimbusds.jose.jwk.Curve;
import com.nimbusds.jose.jwk.ECKey;
import com.nimbusds.jose.jwk.gen.ECKeyGenerator;
import exequatur.sdk.internal.Http;
import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import exequatur.sdk.verify.Transport;
import exequatur.sdk.verify.Verifier;
import exequatur.sdk.verify.testing.TestRegion;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.URL;
import java.net.URLClassLoader;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.slf4j.LoggerFactory;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.http.server.reactive.SslInfo;
import org.springframework.mock.http.server.reactive.MockServerHttpRequest;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.mock.web.server.MockServerWebExchange;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.config.web.server.ServerHttpSecurity;
import org.springframework.security.core.Authentication;
import org.springframework.security.core.GrantedAuthority;
import org.springframework.security.oauth2.core.OAuth2Error;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.core.OAuth2TokenValidatorResult;
import org.springframework.security.oauth2.jwt.BadJwtException;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.server.SecurityWebFilterChain;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.server.ServerWebExchange;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/**
 * Runs real applications on a port, with servlets and with WebFlux. The profile {@code boot3}
 * chooses the older line.
 */
@Timeout(120)
class ServiceTest {
  private static final String HOME = "https://eu.test";
  private static final String AUDIENCE = "https://service.test";
  private static final String JWT = JwtSettings.PREFIX + ".";
  private static final HttpClient CLIENT =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  private final TestRegion home = new TestRegion(HOME, AUDIENCE, 1);
  private final TestRegion other = new TestRegion("https://us.test", AUDIENCE, 2);
  private final TestRegion standIn = new TestRegion(HOME, AUDIENCE, 3);
  private final Network network = new Network();
  private final List<String> warnings = new CopyOnWriteArrayList<>();
  private ConfigurableApplicationContext context;

  enum Stack {
    SERVLET(WebApplicationType.SERVLET, ServletChain.class),
    WEBFLUX(WebApplicationType.REACTIVE, ReactiveChain.class);

    final WebApplicationType type;
    final Class<?> chain;

    Stack(WebApplicationType type, Class<?> chain) {
      this.type = type;
      this.chain = chain;
    }
  }

  @AfterEach
  void stop() {
    if (context != null) {
      context.close();
    }
  }

  @ParameterizedTest
  @EnumSource
  void twoPropertiesGiveRevocationsStandInsAnd503(Stack stack) throws Exception {
    start(stack, List.of());
    assertThat(network.requests).isEmpty();
    String token = home.token("orders:read", Map.of("roles", List.of("editor")));
    assertThat(get("/", token).body()).isEqualTo("alice [ROLE_editor, SCOPE_orders:read]");
    assertRefused(get("/", home.token("", Map.of("aud", "https://other.test"))), "another service");
    assertThat(send("/").statusCode()).isEqualTo(401);
    home.revoke(token);
    assertRefused(get("/", token), "revoked");

    home.cutOff(Duration.ofHours(1));
    assertUnavailable(get("/", home.token("")));

    network.isFailedOver = true;
    // The keys are fetched once in two seconds.
    for (int attempt = 0;
        attempt < 600 && get("/", standInToken()).statusCode() == 401;
        attempt++) {
      Thread.sleep(100);
    }
    assertThat(get("/", standInToken()).statusCode()).isEqualTo(200);
  }

  @ParameterizedTest
  @EnumSource
  void aChainOfTheApplicationKeepsTheChecks(Stack stack) throws Exception {
    start(stack, List.of(stack.chain, Validators.class), JWT + "principal-claim-name=client_id");
    String token = home.token("orders:read", Map.of("roles", List.of("editor")));
    assertThat(get("/edit", token).body())
        .isEqualTo("test-client [ROLE_editor, SCOPE_orders:read]");
    assertThat(get("/edit", home.token("orders:read")).statusCode()).isEqualTo(403);
    assertRefused(get("/", home.token("", Map.of("sub", "mallory"))), "not her");
    assertRefused(get("/", standInToken()), "does not publish");
    home.revoke(token);
    assertRefused(get("/edit", token), "revoked");
    home.cutOff(Duration.ofHours(1));
    assertUnavailable(get("/", home.token("")));
    assertThat(warnings).isEmpty();
  }

  @ParameterizedTest
  @EnumSource
  void aBoundTokenIsNoBearerToken(Stack stack) throws Exception {
    start(stack, List.of(), "exequatur.base-url=https://service.test/");
    ECKey key = new ECKeyGenerator(Curve.P_256).generate();
    String token = home.token("", Map.of("cnf", Map.of("jkt", key.computeThumbprint().toString())));
    assertRefused(get("/", token), "proof");
    assertRefused(
        send("/", "Authorization", "Bearer " + token, "DPoP", proof(key, token)), "proof");
    assertThat(send("/", "Authorization", "DPoP " + token).statusCode()).isEqualTo(401);
    assertRefused(
        get("/", home.token("", Map.of("cnf", Map.of("x5t#S256", "abc")))), "certificate");
    assertRefused(get("/", home.token("", Map.of("cnf", Map.of("other", "abc")))), "cnf");
  }

  @Test
  void aProofIsAcceptedOnce() throws Exception {
    start(Stack.SERVLET, List.of(ProofChain.class), "server.forward-headers-strategy=framework");
    ECKey key = new ECKeyGenerator(Curve.P_256).generate();
    String token = home.token("", Map.of("cnf", Map.of("jkt", key.computeThumbprint().toString())));
    String[] headers = {
      "Authorization",
      "DPoP " + token,
      "DPoP",
      proof(key, token),
      "X-Forwarded-Proto",
      "https",
      "X-Forwarded-Host",
      "service.test"
    };
    assertThat(send("/", headers).statusCode()).isEqualTo(200);
    assertThat(send("/", headers).statusCode()).isEqualTo(401);
    home.cutOff(Duration.ofHours(1));
    headers[3] = proof(key, token);
    assertUnavailable(send("/", headers));
  }

  @Test
  void aTokenOfACertificateNeedsThatCertificate() throws Exception {
    X509Certificate certificate = anyCertificate();
    String token =
        home.token("", Map.of("cnf", Map.of("x5t#S256", Jose.sha256(certificate.getEncoded()))));
    X509Certificate[] chain = {certificate};
    try (Verifier verifier = home.verifier().maxWait(Duration.ofMinutes(1)).build()) {
      MockHttpServletRequest request = new MockHttpServletRequest("GET", "/");
      request.setAttribute("jakarta.servlet.request.X509Certificate", chain);
      JwtDecoder decoder = new ExequaturJwtDecoder(verifier, List.of());
      RequestContextHolder.setRequestAttributes(new ServletRequestAttributes(request));
      try {
        assertThat(decoder.decode(token).getAudience()).containsExactly(AUDIENCE);
      } finally {
        RequestContextHolder.resetRequestAttributes();
      }
      assertThatThrownBy(() -> decoder.decode(token)).isInstanceOf(BadJwtException.class);

      SslInfo tls =
          new SslInfo() {
            @Override
            public String getSessionId() {
              return null;
            }

            @Override
            public X509Certificate[] getPeerCertificates() {
              return chain;
            }
          };
      var secured = MockServerHttpRequest.get("/");
      secured.sslInfo(tls);
      ServerWebExchange exchange = MockServerWebExchange.from(secured);
      Mono<Jwt> decoded = new ExequaturReactiveJwtDecoder(verifier, List.of()).decode(token);
      assertThat(
              decoded
                  .contextWrite(values -> values.put(ServerWebExchange.class, exchange))
                  .block()
                  .getSubject())
          .isEqualTo("alice");
      assertThatThrownBy(decoded::block).isInstanceOf(BadJwtException.class);
    }
  }

  @Test
  void aStartDuringAnOutageGives503() throws Exception {
    network.isHomeDown = true;
    start(Stack.SERVLET, List.of());
    assertUnavailable(get("/", home.token("")));
  }

  @ParameterizedTest
  @EnumSource
  void aStartWhileAStandInServesNeedsNoSetting(Stack stack) throws Exception {
    network.isFailedOver = true;
    start(stack, List.of());
    assertThat(get("/", standInToken()).statusCode()).isEqualTo(200);
    assertRefused(get("/", home.token("")), "get a new token");
    network.isFailedOver = false;
    assertThat(get("/", home.token("")).statusCode()).isEqualTo(200);
  }

  @Test
  void propertiesReachTheVerifier() throws Exception {
    start(
        Stack.SERVLET,
        List.of(),
        "exequatur.home-keys-only=true",
        "exequatur.max-staleness=7200",
        JWT + "authority-prefix=MAY_",
        "exequatur.feed.client-id=orders",
        "exequatur.feed.client-secret=sesame");
    home.cutOff(Duration.ofHours(1));
    assertThat(get("/", home.token("read")).body()).isEqualTo("alice [MAY_read]");
    assertThat(network.feedAuthorization.get())
        .isEqualTo(Http.basicAuthorization("orders", "sesame"));
    assertThat(context.getBean(ExequaturServiceProperties.class).toString())
        .doesNotContain("sesame");
    assertThat(network.requests).contains(HOME + "/jwks/home").doesNotContain(HOME + "/jwks");
  }

  @Test
  void theReactiveDecoderDoesNotBlockWhileItWaits() throws Exception {
    network.gate = new CompletableFuture<>();
    try (Verifier verifier =
        home.verifier().transport(network).maxWait(Duration.ofHours(1)).build()) {
      CompletableFuture<Boolean> isOnReactor =
          new ExequaturReactiveJwtDecoder(verifier, List.of())
              .decode(home.token(""))
              .map(jwt -> Schedulers.isInNonBlockingThread())
              .toFuture();
      assertThat(isOnReactor).isNotDone();
      network.gate.complete(null);
      assertThat(isOnReactor.get()).isTrue();
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"", "https://a.test,https://b.test"})
  void itDoesNotStartWithoutOneAudience(String audiences) {
    assertThatThrownBy(() -> start(Stack.SERVLET, List.of(), JWT + "audiences=" + audiences))
        .rootCause()
        .hasMessageContaining("must name one audience");
  }

  @ParameterizedTest
  @ValueSource(strings = {JWT + "jwk-set-uri=" + HOME + "/jwks", "exequatur.home-keys-only=true"})
  void itDoesNotStartWithoutAnIssuer(String property) {
    ApplicationContextRunner runner =
        new ApplicationContextRunner()
            .withConfiguration(AutoConfigurations.of(ExequaturServiceAutoConfiguration.class));
    runner.run(started -> assertThat(started).hasNotFailed().doesNotHaveBean(Verifier.class));
    runner
        .withPropertyValues(property)
        .run(started ->
            assertThat(started).getFailure().hasStackTraceContaining("issuer-uri` is not set"));
  }

  @ParameterizedTest
  @EnumSource
  void otherPropertiesOfBootSwitchNoCheckOff(Stack stack) throws Exception {
    String opaque = "spring.security.oauth2.resourceserver.opaquetoken.";
    start(
        stack,
        List.of(),
        "spring.main.lazy-initialization=true",
        JWT + "jwk-set-uri=https://other.test/jwks",
        opaque + "introspection-uri=https://other.test/introspect",
        opaque + "client-id=orders",
        opaque + "client-secret=sesame");
    String token = home.token("");
    assertThat(get("/", token).statusCode()).isEqualTo(200);
    home.revoke(token);
    assertRefused(get("/", token), "revoked");
  }

  @ParameterizedTest
  @EnumSource
  void everyKindOfApplicationHasBothDecoders(WebApplicationType type) {
    start(type, List.of());
    JwtDecoder blocking = context.getBean(JwtDecoder.class);
    ReactiveJwtDecoder reactive = context.getBean(ReactiveJwtDecoder.class);
    String token = home.token("");
    assertThat(blocking.decode(token).getSubject()).isEqualTo("alice");
    assertThat(reactive.decode(token).block().getSubject()).isEqualTo("alice");
    home.revoke(token);
    assertThatThrownBy(() -> blocking.decode(token)).hasMessageContaining("revoked");
    assertThatThrownBy(reactive.decode(token)::block).hasMessageContaining("revoked");
  }

  @Test
  void theBlockingDecoderNeedsNoServlets() throws Exception {
    List<URL> jars = new ArrayList<>();
    for (String jar : System.getProperty("java.class.path").split(File.pathSeparator, -1)) {
      if (!jar.contains("tomcat-embed") && !jar.contains("jakarta.servlet-api")) {
        jars.add(Path.of(jar).toUri().toURL());
      }
    }
    try (URLClassLoader loader =
        new URLClassLoader(jars.toArray(URL[]::new), ClassLoader.getPlatformClassLoader())) {
      assertThatThrownBy(() -> loader.loadClass("jakarta.servlet.Filter"))
          .isInstanceOf(ClassNotFoundException.class);
      Class<?> decoder = Class.forName(ExequaturJwtDecoder.class.getName(), true, loader);
      assertThat(decoder.getDeclaredMethods()).isNotEmpty();
    }
  }

  @ParameterizedTest
  @EnumSource
  void lazyInitialisationHidesNoDecoderOfTheApplication(WebApplicationType type) {
    Class<?> own =
        type == WebApplicationType.REACTIVE ? OwnReactiveDecoder.class : TrustingDecoder.class;
    assertThatThrownBy(() -> start(type, List.of(own), "spring.main.lazy-initialization=true"))
        .rootCause()
        .hasMessageContaining("[ownDecoder] replaces");
  }

  @Test
  void itCanBeSwitchedOff() {
    start(Stack.WEBFLUX, List.of(), JWT + "audiences=", "exequatur.service.enabled=false");
    assertThat(context.getBean(ReactiveJwtDecoder.class))
        .isNotInstanceOf(ExequaturReactiveJwtDecoder.class);
  }

  @Test
  void aDecoderOfTheApplicationStopsTheStartUntilItIsDeclared() throws Exception {
    assertThatThrownBy(() -> start(Stack.WEBFLUX, List.of(OwnReactiveDecoder.class)))
        .rootCause()
        .hasMessageContaining("[ownDecoder] replaces");
    assertThatThrownBy(() -> start(Stack.SERVLET, List.of(OwnDecoder.class)))
        .rootCause()
        .hasMessageContaining("exequatur.custom-decoder=true");
    start(Stack.SERVLET, List.of(OwnDecoder.class), "exequatur.custom-decoder=true");
    String token = home.token("");
    assertThat(get("/", token).statusCode()).isEqualTo(200);
    assertThat(get("/", standInToken()).statusCode()).isEqualTo(200);
    assertRefused(get("/", home.token("", Map.of("aud", "https://other.test"))), "another service");
    assertRefused(get("/", home.token("", Map.of("cnf", Map.of("other", "abc")))), "bound");
    home.revoke(token);
    assertRefused(get("/", token), "revoked");
    home.cutOff(Duration.ofHours(1));
    assertUnavailable(get("/", home.token("")));
  }

  @ParameterizedTest
  @EnumSource
  void aDecoderInsideAChainSwitchesNoCheckOff(Stack stack) throws Exception {
    start(
        stack,
        List.of(stack == Stack.SERVLET ? BypassingChain.class : BypassingReactiveChain.class));
    assertThat(get("/", other.token("")).statusCode()).isEqualTo(200);
    assertThat(warnings).isEmpty();
    String token = home.token("");
    assertThat(get("/", token).statusCode()).isEqualTo(200);
    assertRefused(get("/", home.token("", Map.of("aud", "https://other.test"))), "another service");
    assertRefused(get("/", home.token("", Map.of("cnf", Map.of("other", "abc")))), "cnf");
    assertRefused(get("/", standInToken()), "does not publish");
    home.revoke(token);
    assertRefused(get("/", token), "revoked");
    home.cutOff(Duration.ofHours(1));
    assertUnavailable(get("/", home.token("")));
    assertThat(warnings).singleElement().asString().contains("without the starter's decoder");
  }

  @Test
  void idesLearnTheProperties() throws IOException {
    try (InputStream file =
        ServiceTest.class.getResourceAsStream("/META-INF/spring-configuration-metadata.json")) {
      List<?> properties = (List<?>) Json.parseObject(file.readAllBytes()).get("properties");
      assertThat(
              properties.stream()
                  .map(Json::object)
                  .filter(property -> property.containsKey("description"))
                  .map(property -> property.get("name")))
          .contains(
              "exequatur.home-keys-only",
              "exequatur.feed.client-secret",
              "exequatur.service.enabled");
    }
  }

  private void start(Stack stack, List<Class<?>> sources, String... properties) {
    start(stack.type, sources, properties);
  }

  private void start(WebApplicationType type, List<Class<?>> sources, String... properties) {
    VerifierCustomizer customizer = builder -> builder.transport(network);
    context =
        new SpringApplicationBuilder(Application.class)
            .sources(sources.toArray(Class<?>[]::new))
            .web(type)
            .properties(
                "server.port=0",
                "server.address=127.0.0.1",
                "server.shutdown=immediate",
                "spring.main.banner-mode=off",
                "logging.level.root=off",
                "logging.level." + DecoderGuard.class.getName() + "=warn",
                "exequatur.max-wait=60",
                JWT + "issuer-uri=" + HOME,
                JWT + "audiences=" + AUDIENCE)
            .properties(properties)
            .initializers(
                starting -> starting.getBeanFactory().registerSingleton("network", customizer))
            .run();
    AppenderBase<ILoggingEvent> appender =
        new AppenderBase<>() {
          @Override
          protected void append(ILoggingEvent event) {
            warnings.add(event.getFormattedMessage());
          }
        };
    appender.start();
    ((Logger) LoggerFactory.getLogger(DecoderGuard.class)).addAppender(appender);
  }

  private String standInToken() {
    return standIn.token("", Collections.singletonMap("status", null));
  }

  private HttpResponse<String> get(String path, String token) throws Exception {
    return send(path, "Authorization", "Bearer " + token);
  }

  private HttpResponse<String> send(String path, String... headers) throws Exception {
    HttpRequest.Builder request =
        HttpRequest.newBuilder(
            URI.create(
                "http://127.0.0.1:"
                    + context.getEnvironment().getProperty("local.server.port")
                    + path));
    return CLIENT.send(
        (headers.length == 0 ? request : request.headers(headers)).build(),
        HttpResponse.BodyHandlers.ofString());
  }

  private static void assertRefused(HttpResponse<String> answer, String cause) {
    assertThat(answer.statusCode()).isEqualTo(401);
    assertThat(answer.headers().firstValue("WWW-Authenticate").orElseThrow())
        .contains("invalid_token", cause);
  }

  private static void assertUnavailable(HttpResponse<String> answer) {
    assertThat(answer.statusCode()).isEqualTo(503);
    assertThat(answer.headers().firstValue("Retry-After")).contains("5");
  }

  private static String proof(ECKey key, String token) throws JOSEException {
    JWSHeader header =
        new JWSHeader.Builder(JWSAlgorithm.ES256)
            .type(new JOSEObjectType("dpop+jwt"))
            .jwk(key.toPublicJWK())
            .build();
    Map<String, Object> claims =
        Map.of(
            "htm",
            "GET",
            "htu",
            AUDIENCE + "/",
            "iat",
            Instant.now().getEpochSecond(),
            "jti",
            UUID.randomUUID().toString(),
            "ath",
            Jose.sha256(token.getBytes(UTF_8)));
    JWSObject proof = new JWSObject(header, new Payload(claims));
    proof.sign(new ECDSASigner(key));
    return proof.serialize();
  }

  /**
   * Returns one of the platform's authorities, since the JDK has no interface that makes a
   * certificate.
   */
  private static X509Certificate anyCertificate() throws GeneralSecurityException {
    TrustManagerFactory factory =
        TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    factory.init((KeyStore) null);
    return ((X509TrustManager) factory.getTrustManagers()[0]).getAcceptedIssuers()[0];
  }

  /** Stands for a decoder of the application that knows nothing of revocations. */
  private static Jwt trust(String token) {
    Map<String, Object> claims = new HashMap<>(Jose.unverifiedClaims(token).orElseThrow());
    List.of("iat", "exp")
        .forEach(time -> claims.put(time, Instant.ofEpochSecond((Long) claims.get(time))));
    claims.put("aud", List.of(claims.get("aud")));
    return Jwt.withTokenValue(token)
        .header("alg", "EdDSA")
        .claims(all -> all.putAll(claims))
        .build();
  }

  /** The home region's balancer. */
  private final class Network implements Transport {
    final List<String> requests = new CopyOnWriteArrayList<>();
    final CompletableFuture<String> feedAuthorization = new CompletableFuture<>();
    volatile CompletableFuture<Void> gate = CompletableFuture.completedFuture(null);
    volatile boolean isHomeDown;
    volatile boolean isFailedOver;

    @Override
    public Optional<byte[]> get(String url, int bytesMax) throws IOException {
      requests.add(url);
      gate.join();
      if (isHomeDown) {
        throw new IOException("the region is down");
      }
      if (isFailedOver && url.contains("/statuslists/")) {
        throw new GoneException(url);
      }
      if (isFailedOver && url.endsWith("/jwks")) {
        List<Object> keys = new ArrayList<>();
        for (TestRegion side : List.of(home, standIn)) {
          byte[] set = side.transport().get(url, bytesMax).orElseThrow();
          keys.addAll((List<?>) Json.parseObject(set).get("keys"));
        }
        return Optional.of(Json.write(Map.of("keys", keys)).getBytes(UTF_8));
      }
      return home.transport().get(url, bytesMax);
    }

    @Override
    public void follow(String url, String authorization, String lastId, Listener listener) {
      feedAuthorization.complete(authorization);
    }

    @Override
    public void attach(Listener listener) {
      home.transport().attach(listener);
    }
  }

  @EnableAutoConfiguration
  @RestController
  static class Application {
    @GetMapping({"/", "/edit"})
    String caller(Authentication caller) {
      // Spring Security 7 adds an authority for the kind of authentication.
      return caller.getName()
          + " "
          + caller.getAuthorities().stream()
              .map(GrantedAuthority::getAuthority)
              .filter(name -> !name.startsWith("FACTOR_"))
              .sorted()
              .toList();
    }
  }

  static class Validators {
    @Bean
    OAuth2TokenValidator<Jwt> notMallory() {
      return jwt ->
          jwt.getSubject().equals("mallory")
              ? OAuth2TokenValidatorResult.failure(
                  new OAuth2Error("invalid_token", "not her", null))
              : OAuth2TokenValidatorResult.success();
    }
  }

  static class ServletChain {
    @Bean
    SecurityFilterChain chain(HttpSecurity http) throws Exception {
      return http.authorizeHttpRequests(requests ->
              requests.requestMatchers("/edit").hasRole("editor").anyRequest().authenticated())
          .oauth2ResourceServer(server -> server.jwt(Customizer.withDefaults()))
          .build();
    }
  }

  static class ReactiveChain {
    @Bean
    SecurityWebFilterChain chain(ServerHttpSecurity http) {
      return http.authorizeExchange(requests ->
              requests.pathMatchers("/edit").hasRole("editor").anyExchange().authenticated())
          .oauth2ResourceServer(server -> server.jwt(Customizer.withDefaults()))
          .build();
    }
  }

  static class ProofChain {
    @Bean
    SecurityFilterChain chain(HttpSecurity http) throws Exception {
      return http.authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
          .oauth2ResourceServer(server -> {
            server.jwt(Customizer.withDefaults());
            // Boot 3.5 lacks this method, and accepts proofs without it.
            Optional.ofNullable(
                    ReflectionUtils.findMethod(server.getClass(), "dPoP", Customizer.class))
                .ifPresent(method ->
                    ReflectionUtils.invokeMethod(method, server, Customizer.withDefaults()));
          })
          .build();
    }
  }

  static class BypassingChain {
    @Bean
    SecurityFilterChain chain(HttpSecurity http) throws Exception {
      return http.oauth2ResourceServer(server -> server.jwt(jwt -> jwt.decoder(ServiceTest::trust)))
          .build();
    }
  }

  static class BypassingReactiveChain {
    @Bean
    SecurityWebFilterChain chain(ServerHttpSecurity http) {
      return http.oauth2ResourceServer(
              server -> server.jwt(jwt -> jwt.jwtDecoder(token -> Mono.just(trust(token)))))
          .build();
    }
  }

  static class OwnDecoder {
    @Bean
    JwtDecoder ownDecoder(RevocationValidator validator) {
      return token -> {
        Jwt jwt = trust(token);
        for (OAuth2Error error : validator.validate(jwt).getErrors()) {
          throw new BadJwtException(error.getDescription());
        }
        return jwt;
      };
    }
  }

  static class TrustingDecoder {
    @Bean
    JwtDecoder ownDecoder() {
      return ServiceTest::trust;
    }
  }

  static class OwnReactiveDecoder {
    @Bean
    ReactiveJwtDecoder ownDecoder() {
      return token -> Mono.just(trust(token));
    }
  }
}
