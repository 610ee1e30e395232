package exequatur.sdk.verify;

import exequatur.sdk.internal.Http;
import java.net.http.HttpClient;
import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/**
 * Verifies requests to one service. All threads of a process share one verifier.
 *
 * <pre>{@code
 * Verifier verifier =
 *     Verifier.builder("https://eu.id.example", "https://api.eu.example/orders").build();
 *
 * Request request = Request.of(method, rawPath, headers::get);
 * try {
 *   Access caller = verifier.verify(request, "orders:read");
 * } catch (RefusalException refusal) {
 *   // Answer with refusal.status() and refusal.headers().
 * }
 * }</pre>
 *
 * <p>It fetches nothing until a request needs a document, and then renews documents in the
 * background. Keys are used for five minutes at most, and status lists until their {@code exp}.
 * Failures are logged with {@link System.Logger}, under the name of this class. So are tokens of
 * another issuer, audience or type, each kind once in ten minutes.
 */
public final class Verifier implements AutoCloseable {
  private final Service service;
  private final Fetcher fetcher;
  private final Hints hints;
  private final Duration maxWait;

  /**
   * Decides again for asynchronous requests that have waited. They may be thousands, so it is
   * bounded.
   */
  private final ThreadPoolExecutor resumer;

  private Verifier(Builder options) {
    service = new Service(options);
    Transport transport =
        options.transport != null
            ? options.transport
            : new HttpTransport(new Http(), HttpTransport.SILENCE);
    if (options.warmUp && transport instanceof HttpTransport) {
      WarmUp.once();
    }
    fetcher = new Fetcher(service.issuer, transport, options);
    hints = new Hints(options);
    maxWait = options.maxWait;
    int processors = Runtime.getRuntime().availableProcessors();
    resumer =
        new ThreadPoolExecutor(
            processors,
            processors,
            5,
            TimeUnit.SECONDS,
            new LinkedBlockingQueue<>(),
            Fetcher::daemon);
    // Its threads end by themselves, so requests that wait during `close` still get their answer.
    resumer.allowCoreThreadTimeOut(true);
    transport.attach((name, id, data) -> service.issuer.takeEvent(name, data, fetcher.now()));
  }

  /**
   * Begins to configure a verifier.
   *
   * @param issuer the region, exactly as in the claim {@code iss}
   * @param audience the {@code id} of the service's {@code [[resource]]}
   * @throws IllegalArgumentException if the audience is empty, or the issuer is neither an HTTPS
   *     URL nor on loopback, or ends with a slash
   */
  public static Builder builder(String issuer, String audience) {
    return new Builder(issuer, audience);
  }

  /**
   * Returns who sends a request. If a document could change the answer, this blocks for {@link
   * Builder#maxWait} at most.
   *
   * @throws RefusalException if the token is not valid, or lacks one of the scopes
   */
  public Access verify(Request request, String... scopes) throws RefusalException {
    return verification(request, scopes).await();
  }

  /**
   * Does what {@link #verify} does, but never blocks. The result is already complete unless a
   * document must be fetched. It fails with a {@link RefusalException}.
   */
  public CompletableFuture<Access> verifyAsync(Request request, String... scopes) {
    return verification(request, scopes).begin();
  }

  /**
   * Returns the status of a token that another library has verified. It checks neither signature,
   * audience, times nor binding, and blocks as {@link #verify} does.
   *
   * @throws RefusalException if the claims are not those of a token of the region, a document is
   *     not available, or the token is {@link Reason#STALE}
   */
  public Status status(Map<String, ?> claims) throws RefusalException {
    return inquiry(claims).await();
  }

  /** Does what {@link #status} does, but never blocks. */
  public CompletableFuture<Status> statusAsync(Map<String, ?> claims) {
    return inquiry(claims).begin();
  }

  /**
   * Does what {@link #status} does, and refuses a token as {@link #verify} would for that status.
   *
   * @throws RefusalException also if the token is revoked, or its status is unknown and {@link
   *     Builder#acceptUnknown} is not set
   */
  public void requireValid(Map<String, ?> claims) throws RefusalException {
    new Call<Status>((now, tried) -> service.requireValid(claims, now, tried)).await();
  }

  /** Returns the time up to which every revocation of the home region's lists in use is known. */
  public Optional<Instant> asOf() {
    Issuer.Revocations known = service.issuer.revocations();
    long ofLists =
        known.lists().values().stream()
            .mapToLong(list -> list.asOf == null ? 0 : list.asOf)
            .min()
            .orElse(0);
    long asOf = Math.max(known.asOf(), ofLists);
    return asOf > 0 ? Optional.of(Instant.ofEpochSecond(asOf)) : Optional.empty();
  }

  /** Ends the feed and all fetching. Requests get 503 once the known documents are too old. */
  @Override
  public void close() {
    fetcher.close();
  }

  private Call<Access> verification(Request request, String[] scopes) {
    List<String> required = List.of(scopes);
    return new Call<>((now, tried) -> service.verify(request, required, now, tried));
  }

  private Call<Status> inquiry(Map<String, ?> claims) {
    return new Call<>((now, tried) -> {
      Service.Decision<Status> decision = service.status(claims, now);
      if (decision.answer().answer() == Status.Answer.UNKNOWN) {
        for (Due due : decision.due()) {
          if (due.kind() == Due.Kind.LIST && !tried.contains(due)) {
            throw new RefusalException(Reason.UNKNOWN, due);
          }
        }
      }
      return decision;
    });
  }

  private interface Rule<T> {
    Service.Decision<T> decide(long now, Collection<Due> tried) throws RefusalException;
  }

  /** Decides, waits for a document if that could change the answer, and decides again. */
  private final class Call<T> {
    private final Rule<T> rule;
    private final List<Due> tried = new ArrayList<>();
    private long deadline;

    Call(Rule<T> rule) {
      this.rule = rule;
    }

    T await() throws RefusalException {
      while (true) {
        try {
          return decide();
        } catch (RefusalException refusal) {
          try {
            fetchFor(refusal).orElseThrow(() -> refusal).get();
          } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw refusal;
          } catch (ExecutionException e) {
            throw new IllegalStateException("an attempt never completes exceptionally", e);
          }
        }
      }
    }

    CompletableFuture<T> begin() {
      try {
        return CompletableFuture.completedFuture(decide());
      } catch (RefusalException refusal) {
        return fetchFor(refusal)
            .map(fetched -> fetched.thenComposeAsync(_ -> begin(), resumer))
            .orElseGet(() -> CompletableFuture.failedFuture(refusal));
      }
    }

    @SuppressWarnings("FutureReturnValueIgnored") // These renewals are for later requests.
    private T decide() throws RefusalException {
      fetcher.followFeed();
      Service.Decision<T> decision = rule.decide(fetcher.now(), tried);
      for (Due due : decision.due()) {
        fetcher.renew(due);
      }
      return decision.answer();
    }

    /** Returns what to wait for before the next decision, or nothing if the refusal is final. */
    private Optional<CompletableFuture<Void>> fetchFor(RefusalException refusal) {
      if (refusal.due == null || tried.contains(refusal.due)) {
        hints.refused(refusal.reason());
        return Optional.empty();
      }
      if (tried.isEmpty()) {
        deadline = System.nanoTime() + maxWait.toNanos();
      }
      tried.add(refusal.due);
      return Optional.of(
          fetcher
              .renew(refusal.due)
              .copy()
              .completeOnTimeout(null, deadline - System.nanoTime(), TimeUnit.NANOSECONDS));
    }
  }

  /**
   * The options of a {@link Verifier}. Each method throws {@link IllegalArgumentException} for a
   * value that cannot work.
   */
  public static final class Builder {
    final String issuer;
    final String audience;
    boolean homeKeysOnly;
    String feedAuthorization;
    String typ = "at+jwt";
    String baseUrl;
    Duration maxStaleness;
    boolean acceptUnknown;
    Duration maxWait = Duration.ofSeconds(2);
    int tokensKept = 4096;
    int proofsKept = 65_536;
    ThreadFactory threads = Fetcher::daemon;
    boolean warmUp = true;
    Transport transport;
    InstantSource clock = InstantSource.system();
    LongSupplier nanoTime = System::nanoTime;

    private Builder(String issuer, String audience) {
      Http.requireIssuer(issuer);
      require(
          !audience.isBlank(),
          "the audience is empty: use the `id` of the service's `[[resource]]`");
      this.issuer = issuer;
      this.audience = audience;
    }

    /**
     * Accepts only the keys of the region itself, and so no token of a stand-in. The service is
     * then unavailable in a failover.
     */
    public Builder homeKeysOnly(boolean homeKeysOnly) {
      this.homeKeysOnly = homeKeysOnly;
      return this;
    }

    /**
     * Follows the region's feed from the first request on, and so learns of a revocation within
     * milliseconds while the region serves. It does not report a stand-in's tokens.
     *
     * @param clientId a client that {@code introspect_as} of the resource names
     */
    public Builder feed(String clientId, String clientSecret) {
      require(
          !clientId.isEmpty() && !clientSecret.isEmpty(),
          "the feed needs the id and the secret of a client, but one is empty");
      feedAuthorization = Http.basicAuthorization(clientId, clientSecret);
      return this;
    }

    /**
     * Sets the type of tokens: {@code JWT} if the {@code [[resource]]} says so. The default is
     * {@code at+jwt}.
     */
    public Builder typ(String typ) {
      require(
          typ.equalsIgnoreCase("at+jwt") || typ.equalsIgnoreCase("JWT"),
          "`typ` is `"
              + typ
              + "`, not `at+jwt` or `JWT`: use that of the service's `[[resource]]`");
      this.typ = typ;
      return this;
    }

    /**
     * Sets the address of the service's {@code /} as clients use it, which proofs (DPoP) name. The
     * default is the host of the audience.
     */
    public Builder baseUrl(String baseUrl) {
      this.baseUrl = Objects.requireNonNull(baseUrl, "baseUrl");
      return this;
    }

    /**
     * Sets for how long revocations may be unknown. The default is twice the {@code ttl} of the
     * region's status lists and 30 s. A stand-in's token is in no list, and is accepted for this
     * time from its {@code iat}: by default for 150 s.
     */
    public Builder maxStaleness(Duration maxStaleness) {
      require(!maxStaleness.isNegative(), "the maximum staleness is negative: " + maxStaleness);
      this.maxStaleness = maxStaleness;
      return this;
    }

    /**
     * Accepts tokens also after {@link #maxStaleness}. {@link Access#since()} then tells since
     * when.
     */
    public Builder acceptUnknown(boolean acceptUnknown) {
      this.acceptUnknown = acceptUnknown;
      return this;
    }

    /**
     * Sets for how long one request waits for documents before it is refused. The default is 2 s.
     */
    public Builder maxWait(Duration maxWait) {
      require(!maxWait.isNegative(), "the maximum wait is negative: " + maxWait);
      this.maxWait = maxWait;
      return this;
    }

    /**
     * Sets how many tokens are remembered, so that their signatures are checked once. The default
     * is 4096.
     */
    public Builder tokensKept(int tokensKept) {
      require(tokensKept >= 0, "the number of kept tokens is negative: " + tokensKept);
      this.tokensKept = tokensKept;
      return this;
    }

    /**
     * Uses this client, for a private certificate authority or a proxy. It must not follow
     * redirects.
     */
    public Builder httpClient(HttpClient client) {
      return transport(new HttpTransport(new Http(client), HttpTransport.SILENCE));
    }

    /**
     * Sets whether the first {@link #build} of a JVM loads the classes that fetch and verify, as it
     * does by default. For that it sends one request to a socket of its own on loopback. If that
     * fails, the verifier works all the same.
     *
     * <p>Switch it off where a process must not listen. On a busy machine, the first requests may
     * then get 503.
     */
    public Builder warmUp(boolean warmUp) {
      this.warmUp = warmUp;
      return this;
    }

    /** Reads documents by other means than HTTP, as tests do. */
    public Builder transport(Transport transport) {
      this.transport = Objects.requireNonNull(transport, "transport");
      return this;
    }

    /** Reads the time from this clock, as tests do. */
    public Builder clock(InstantSource clock) {
      this.clock = Objects.requireNonNull(clock, "clock");
      return this;
    }

    /**
     * Returns the verifier. This asks no region, so a service starts while its region is down. The
     * first call in a JVM takes a moment: see {@link #warmUp}.
     */
    public Verifier build() {
      return new Verifier(this);
    }

    private static void require(boolean isRight, String message) {
      if (!isRight) {
        throw new IllegalArgumentException(message);
      }
    }
  }
}
