package exequatur.sdk.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * The token that a person's login at the identity provider has returned.
 *
 * <p>It is personal data, and only the person's home region may receive it. In a failover, its
 * balancer passes it to a stand-in. So no method returns the token, and its own claims determine
 * where it is sent.
 */
public final class GlobalToken {
  private static final String TOKEN_EXCHANGE = "urn:ietf:params:oauth:grant-type:token-exchange";
  private static final String TOKEN_TYPE = "urn:ietf:params:oauth:token-type:";

  private final String value;
  private final String type;
  private final Map<String, ?> givenClaims;

  private GlobalToken(String value, String type, Map<String, ?> givenClaims) {
    if (value == null || value.isEmpty()) {
      throw new LoginNeededException(
          "there is no global token: the person must log in", null, null, null, null);
    }
    this.value = value;
    this.type = type;
    this.givenClaims = givenClaims;
  }

  /**
   * Wraps the provider's access token.
   *
   * @throws LoginNeededException if it is null or empty
   */
  public static GlobalToken accessToken(String value) {
    return new GlobalToken(value, "access_token", null);
  }

  /**
   * Wraps the provider's ID token, for regions that accept those.
   *
   * @throws LoginNeededException if it is null or empty
   */
  public static GlobalToken idToken(String value) {
    return new GlobalToken(value, "id_token", null);
  }

  /**
   * Returns a copy with the claims of the person's ID token. They name the home region if the token
   * is opaque, and are ignored if it is a JWT.
   */
  public GlobalToken withClaims(Map<String, ?> claims) {
    return new GlobalToken(value, type, new HashMap<>(Objects.requireNonNull(claims, "claims")));
  }

  @Override
  public String toString() {
    return "GlobalToken[" + type + "]";
  }

  /** Returns the name under which tokens are kept, so that the global token itself is not. */
  String hash() {
    return Jose.sha256(value.getBytes(UTF_8));
  }

  /**
   * Finds the home region.
   *
   * @param regions returns the region of a name
   * @throws ExequaturException if it is unknown
   */
  AtHome findHome(HomeRegions homes, Function<String, Region> regions) {
    Optional<Map<String, Object>> own = Jose.unverifiedClaims(value);
    if (own.isEmpty() && givenClaims == null) {
      throw new ExequaturException(
          "the global token is not a JWT: pass the claims of the person's ID token to"
              + " `withClaims`");
    }
    Claims claims = own.isPresent() ? new Claims(own.get()) : new Claims(givenClaims);
    HomeRegions.Entry entry = homes.find(claims, own.isPresent());
    String subjectHash = Jose.sha256(claims.text("sub").getBytes(UTF_8));
    return new AtHome(regions.apply(entry.region()), homes, entry, subjectHash);
  }

  /** The token with its home region: the only code that sends it. */
  final class AtHome {
    final Region home;
    private final HomeRegions homes;
    private final HomeRegions.Entry entry;
    private final String subjectHash;

    private AtHome(Region home, HomeRegions homes, HomeRegions.Entry entry, String subjectHash) {
      this.home = home;
      this.homes = homes;
      this.entry = entry;
      this.subjectHash = subjectHash;
    }

    /** Returns a token for a service of the home region. */
    CompletableFuture<Token> exchangeForService(Service service) {
      Map<String, String> form = form(service);
      form.put("resource", service.resource());
      return home.request(form).whenComplete(this::judgeEntry);
    }

    /** Returns a border grant for the region with this issuer. Stand-ins issue none. */
    CompletableFuture<String> exchangeForGrant(Service service, String audience) {
      Map<String, String> form = form(service);
      form.put("audience", audience);
      if (service.purpose() != null) {
        String detail =
            Json.write(Map.of("type", "exequatur_purpose", "purpose", service.purpose()));
        form.put("authorization_details", "[" + detail + "]");
      }
      return home.request(form).whenComplete(this::judgeEntry).thenApply(Token::value);
    }

    private Map<String, String> form(Service service) {
      Map<String, String> form = new HashMap<>();
      form.put("grant_type", TOKEN_EXCHANGE);
      form.put("subject_token", value);
      form.put("subject_token_type", TOKEN_TYPE + type);
      form.put("scope", service.scope());
      return form;
    }

    private void judgeEntry(Token token, Throwable failure) {
      if (token != null) {
        homes.confirm(entry);
      } else if (Futures.cause(failure) instanceof ExequaturException e
          && e.is("home_region_elsewhere")) {
        homes.doubt(entry, subjectHash);
      }
    }
  }
}
