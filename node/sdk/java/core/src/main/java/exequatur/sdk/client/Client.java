package exequatur.sdk.client;

import static java.util.concurrent.CompletableFuture.failedFuture;

import com.nimbusds.jose.jwk.JWK;
import exequatur.sdk.internal.Http;
import java.net.http.HttpClient;
import java.time.Instant;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Consumer;

/**
 * An application that gets tokens for people and for itself, and keeps and renews them.
 *
 * <p>Build one for the whole process. It is safe for use by several threads, and sends nothing
 * before the first token is needed.
 *
 * <pre>{@code
 * Client client =
 *     Client.builder(Federation.read(Path.of("federation.json")))
 *         .credentials("eu-central", Credentials.secret("shop", euSecret))
 *         .credentials("us-east", Credentials.secret("shop", usSecret))
 *         .build();
 * Service catalogue = Service.of("https://api.us.example/catalogue").inRegion("us-east");
 *
 * Token token = client.tokenFor(catalogue, GlobalToken.accessToken(accessTokenOfTheLogin));
 * HttpResponse<String> answer = http.send(token.authorize(request), BodyHandlers.ofString());
 * if (answer.statusCode() == 401) {
 *   client.refused(token);
 * }
 * }</pre>
 */
public final class Client {
  private static final System.Logger LOG = System.getLogger(Client.class.getName());
  private static final String JWT_BEARER = "urn:ietf:params:oauth:grant-type:jwt-bearer";

  /** The subject is the hash of a global token, or null for the client itself. */
  private record Key(Service service, String subject) {}

  private final Map<String, Region> regions = new HashMap<>();
  private final HomeRegions homes;
  private final Consumer<Attempt> observer;
  private final Timing timing;
  private final int keptMax;

  /** The tokens, in the order of their last use. */
  private final Map<Key, KeptToken> kept = new LinkedHashMap<>(16, 0.75f, true);

  private Client(Builder builder) {
    timing = builder.timing;
    keptMax = builder.keptMax;
    observer = builder.observer;
    homes = new HomeRegions(builder.federation.homeRegions, timing);
    Http http = builder.http != null ? builder.http : new Http();
    builder.credentials.forEach((name, credentials) -> {
      String issuer = builder.federation.issuers().get(name);
      regions.put(name, new Region(name, issuer, credentials, builder.proofKey, http, timing));
    });
  }

  /** Returns a builder for a client of this federation. */
  public static Builder builder(Federation federation) {
    return new Builder(Objects.requireNonNull(federation, "federation"));
  }

  /**
   * Returns a valid token for a service, for the person of a global token.
   *
   * @throws LoginNeededException if the person must log in again
   * @throws UnavailableException if no region can issue the token now
   * @throws ExequaturException if the token is refused for another reason
   */
  public Token tokenFor(Service service, GlobalToken person) {
    return await(tokenForAsync(service, person));
  }

  /** Does what {@link #tokenFor} does, and never blocks. The future fails with its exceptions. */
  public CompletableFuture<Token> tokenForAsync(Service service, GlobalToken person) {
    KeptToken entry = entry(service, person.hash());
    return entry.get(() -> issue(service, person.findHome(homes, this::region), entry));
  }

  /**
   * Returns a valid token whose subject is the client (the client credentials grant). It comes from
   * the service's region.
   *
   * @throws IllegalArgumentException if the service has no {@link Service#inRegion region}
   * @throws UnavailableException if no region can issue the token now
   * @throws ExequaturException if the token is refused for another reason
   */
  public Token tokenForItself(Service service) {
    return await(tokenForItselfAsync(service));
  }

  /** Does what {@link #tokenForItself} does, and never blocks. */
  public CompletableFuture<Token> tokenForItselfAsync(Service service) {
    if (service.region() == null) {
      throw new IllegalArgumentException(
          "the service has no region, and a client has no home region: name one with `inRegion`");
    }
    return entry(service, null)
        .get(() -> {
          Region region = region(service.region());
          Map<String, String> form = form("client_credentials", service);
          form.put("scope", service.scope());
          return observed(region, region.request(form));
        });
  }

  /** Reports that a service has answered a token with 401. The client never returns it again. */
  public void refused(Token token) {
    token.isRefused = true;
  }

  /**
   * Drops the token that is kept for a service, for callers that no longer have the refused token.
   *
   * @param person null for the client's own token
   */
  public void refused(Service service, GlobalToken person) {
    entry(service, person == null ? null : person.hash()).refuse();
  }

  private KeptToken entry(Service service, String subject) {
    Key key = new Key(Objects.requireNonNull(service, "service"), subject);
    synchronized (kept) {
      KeptToken entry = kept.computeIfAbsent(key, absent -> new KeptToken(timing));
      if (kept.size() > keptMax) {
        kept.remove(kept.keySet().iterator().next());
      }
      return entry;
    }
  }

  private Region region(String name) {
    Region region = regions.get(name);
    if (region == null) {
      throw new ExequaturException(
          "the client has no credentials in the region `%s`: register it there, and add them"
              .formatted(name));
    }
    return region;
  }

  private CompletableFuture<Token> issue(
      Service service, GlobalToken.AtHome person, KeptToken entry) {
    Region home = person.home;
    if (service.region() != null && !service.region().equals(home.name)) {
      // The other region gets a border grant, and never the global token.
      Region there = region(service.region());
      return person
          .exchangeForGrant(service, there.issuer)
          .thenCompose(grant -> there.request(redemption(JWT_BEARER, "assertion", grant, service)));
    }
    return observed(home, person.exchangeForService(service))
        .exceptionallyCompose(failure -> {
          String refreshToken = entry.refreshToken();
          boolean hasExpired =
              Futures.cause(failure) instanceof LoginNeededException e
                  && e.is("subject_token_expired");
          // The home region may keep the login for longer than the global token is valid.
          return hasExpired && refreshToken != null
              ? home.request(redemption("refresh_token", "refresh_token", refreshToken, service))
              : failedFuture(failure);
        });
  }

  private static Map<String, String> form(String grantType, Service service) {
    Map<String, String> form = new HashMap<>();
    form.put("grant_type", grantType);
    form.put("resource", service.resource());
    return form;
  }

  private static Map<String, String> redemption(
      String grantType, String parameter, String grant, Service service) {
    Map<String, String> form = form(grantType, service);
    form.put(parameter, grant);
    // A grant has its scopes already. They are repeated only if nothing else names the service.
    form.put("scope", service.resource() == null ? service.scope() : null);
    return form;
  }

  private CompletableFuture<Token> observed(Region home, CompletableFuture<Token> attempt) {
    return attempt.whenComplete((token, failure) -> {
      if (token != null || Futures.cause(failure) instanceof UnavailableException) {
        try {
          observer.accept(new Attempt(home.clientId, Instant.now(), token != null));
        } catch (RuntimeException e) {
          LOG.log(System.Logger.Level.WARNING, "the observer of attempts has failed", e);
        }
      }
    });
  }

  private static Token await(CompletableFuture<Token> token) {
    try {
      return token.get();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new UnavailableException("the thread was interrupted while it waited for a token");
    } catch (ExecutionException e) {
      throw e.getCause() instanceof RuntimeException cause ? cause : new IllegalStateException(e);
    }
  }

  /** The options of a {@link Client}. */
  public static final class Builder {
    private final Federation federation;
    private final Map<String, Credentials> credentials = new HashMap<>();
    private SigningKey proofKey;
    private Consumer<Attempt> observer = attempt -> {};
    private Http http;
    private int keptMax = 10_000;
    private Timing timing = Timing.REAL;

    private Builder(Federation federation) {
      this.federation = federation;
    }

    /**
     * Sets the credentials in a region. The client needs them in each person's home region, and in
     * each service's region.
     *
     * @throws IllegalArgumentException if the federation has no such region
     */
    public Builder credentials(String region, Credentials credentials) {
      if (!federation.issuers().containsKey(region)) {
        throw new IllegalArgumentException(
            "`%s` is not a region of the federation, which has %s"
                .formatted(region, federation.issuers().keySet()));
      }
      this.credentials.put(region, Objects.requireNonNull(credentials, "credentials"));
      return this;
    }

    /**
     * Binds all tokens to a key (DPoP, RFC 9449). If global tokens are bound, it must be their key.
     *
     * @param key a private EC, RSA or Ed25519 key with {@code alg}
     * @throws IllegalArgumentException if the key cannot sign
     */
    public Builder proofKey(JWK key) {
      proofKey = new SigningKey(key);
      return this;
    }

    /** Reports each request for a token of the home region, for a drill. Any thread may report. */
    public Builder observe(Consumer<Attempt> observer) {
      this.observer = Objects.requireNonNull(observer, "observer");
      return this;
    }

    /**
     * Sets the HTTP client, for a proxy or a private certificate authority.
     *
     * @throws IllegalArgumentException if it follows redirects
     */
    public Builder httpClient(HttpClient client) {
      http = new Http(client);
      return this;
    }

    /**
     * Sets the number of tokens that are kept, by default 10,000. The token that was not used for
     * the longest time is dropped first.
     */
    public Builder keptMax(int tokens) {
      if (tokens < 1) {
        throw new IllegalArgumentException("`keptMax` is " + tokens + ", and must be at least 1");
      }
      keptMax = tokens;
      return this;
    }

    Builder timing(Timing timing) {
      this.timing = timing;
      return this;
    }

    /**
     * Returns the client.
     *
     * @throws IllegalArgumentException if an issuer is neither an HTTPS URL nor on loopback, or
     *     ends with a slash
     */
    public Client build() {
      return new Client(this);
    }
  }
}
