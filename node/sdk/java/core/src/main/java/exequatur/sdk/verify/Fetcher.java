package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Json;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.InstantSource;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.LongSupplier;

/**
 * Fetches the documents of an {@link Issuer} in the background. Each has its own thread, so a slow
 * document delays no other.
 */
final class Fetcher implements AutoCloseable {
  private static final System.Logger LOG = System.getLogger(Verifier.class.getName());
  private static final int DOCUMENT_BYTES_MAX = 256 * 1024;
  // However many tokens name an unknown key, the keys are fetched once in this time. The first
  // tokens of a stand-in may be refused for as long.
  private static final Duration KEYS_PAUSE = Duration.ofSeconds(2);
  private static final Duration FAILURE_PAUSE = Duration.ofSeconds(2);
  private static final long FEED_PAUSE_MAX_SECONDS = 30;

  private final Issuer issuer;
  private final Transport transport;
  private final InstantSource clock;
  private final LongSupplier nanoTime;
  private final String feedAuthorization;
  // The member of the metadata with the address of the keys of tokens.
  private final String tokenKeys;
  private final ExecutorService threads;
  private final Map<Due, Attempt> attempts = new ConcurrentHashMap<>();
  private final AtomicReference<Attempt> feed = new AtomicReference<>();
  // Only the feed's thread uses these two.
  private String lastEventId = "";
  private long feedPauseSeconds = 1;

  /** An attempt to fetch a document. It stands for further ones until its pause has passed. */
  private static final class Attempt {
    final CompletableFuture<Void> done = new CompletableFuture<>();
    volatile long pauseEnds;

    boolean isOver(long nanos) {
      return done.isDone() && nanos - pauseEnds >= 0;
    }
  }

  Fetcher(Issuer issuer, Transport transport, Verifier.Builder options) {
    this.issuer = issuer;
    this.transport = transport;
    threads = Executors.newCachedThreadPool(options.threads);
    clock = options.clock;
    nanoTime = options.nanoTime;
    feedAuthorization = options.feedAuthorization;
    tokenKeys = options.homeKeysOnly ? "home_jwks_uri" : "jwks_uri";
  }

  static Thread daemon(Runnable task) {
    Thread thread = new Thread(task, "exequatur-verifier");
    thread.setDaemon(true);
    return thread;
  }

  long now() {
    return clock.instant().getEpochSecond();
  }

  /**
   * Fetches a document, unless that is in progress or was tried a moment ago. The result completes
   * when the attempt ends, also if it fails. Callers share it, and must not complete it.
   */
  CompletableFuture<Void> renew(Due due) {
    long nanos = nanoTime.getAsLong();
    Attempt fresh = new Attempt();
    Attempt attempt =
        attempts.compute(due, (_, last) -> last == null || last.isOver(nanos) ? fresh : last);
    if (attempt == fresh) {
      // Lists come and go, so their entries would pile up.
      attempts.values().removeIf(other -> other.isOver(nanos));
      if (!start(() -> run(due, fresh))) {
        end(fresh, FAILURE_PAUSE);
      }
    }
    return attempt.done;
  }

  /** Begins to follow the feed, if one is configured and that has not happened yet. */
  void followFeed() {
    Attempt last = feed.get();
    if (feedAuthorization == null || (last != null && !last.isOver(nanoTime.getAsLong()))) {
      return;
    }
    // The attempt ends only if it gets no thread.
    Attempt fresh = new Attempt();
    if (feed.compareAndSet(last, fresh) && !start(this::follow)) {
      end(fresh, FAILURE_PAUSE);
    }
  }

  @Override
  public void close() {
    threads.shutdownNow();
  }

  private boolean start(Runnable task) {
    try {
      threads.execute(task);
      return true;
    } catch (RejectedExecutionException closed) {
      return false;
    } catch (OutOfMemoryError e) {
      // The system refuses a thread. An attempt that never ended would block all later ones.
      warn("cannot start a thread that fetches from the region", e);
      return false;
    }
  }

  private void run(Due due, Attempt attempt) {
    Duration pause = FAILURE_PAUSE;
    try {
      switch (due.kind()) {
        case KEYS -> fetchKeys();
        case LIST -> fetchList(due.url());
      }
      pause = due.kind() == Due.Kind.KEYS ? KEYS_PAUSE : Duration.ZERO;
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } catch (IOException | RuntimeException e) {
      warn("cannot renew " + (due.kind() == Due.Kind.KEYS ? "the keys of " : "") + due.url(), e);
    } finally {
      end(attempt, pause);
    }
  }

  private void end(Attempt attempt, Duration pause) {
    attempt.pauseEnds = nanoTime.getAsLong() + pause.toNanos();
    attempt.done.complete(null);
  }

  private void fetchKeys() throws IOException {
    Map<String, Object> metadata = metadata();
    long requested = now();
    byte[] tokenSet = get(address(metadata, tokenKeys), DOCUMENT_BYTES_MAX);
    byte[] listSet = get(address(metadata, "status_list_jwks_uri"), DOCUMENT_BYTES_MAX);
    issuer.takeKeys(tokenSet, listSet, requested);
  }

  private void fetchList(String uri) throws IOException, InterruptedException {
    StatusList known = issuer.revocations().lists().get(uri);
    if (known != null && known.fetched == now()) {
      return; // It was renewed after the request that needs it had begun.
    }
    boolean isTaken = false;
    while (!isTaken) {
      long resets = issuer.revocations().resets();
      String text;
      try {
        text = new String(get(uri, StatusList.TEXT_BYTES_MAX), UTF_8);
      } catch (Transport.GoneException e) {
        issuer.takeGone(uri, now());
        return;
      }
      try {
        isTaken = issuer.takeList(uri, text, resets, now());
      } catch (Issuer.UnknownKeyException e) {
        try {
          renew(Due.keys(issuer)).get();
        } catch (ExecutionException impossible) {
          throw new IllegalStateException("an attempt never completes exceptionally", impossible);
        }
        isTaken = issuer.takeList(uri, text, resets, now());
      }
    }
  }

  private void follow() {
    try {
      while (!threads.isShutdown()) {
        try {
          String url = address(metadata(), "revocation_feed_endpoint");
          transport.follow(url, feedAuthorization, lastEventId, this::takeEvent);
        } catch (IOException | RuntimeException e) {
          warn("the feed of " + issuer.url + " is interrupted", e);
        }
        TimeUnit.SECONDS.sleep(feedPauseSeconds);
        feedPauseSeconds = Math.min(2 * feedPauseSeconds, FEED_PAUSE_MAX_SECONDS);
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
  }

  private void takeEvent(String name, String id, Map<String, Object> data) {
    issuer.takeEvent(name, data, now());
    if (!id.isEmpty()) {
      lastEventId = id;
    }
    feedPauseSeconds = 1;
  }

  /** Returns the metadata of the issuer (RFC 8414). */
  private Map<String, Object> metadata() throws IOException {
    Map<String, Object> metadata =
        Json.parseObject(get(issuer.url + "/.well-known/openid-configuration", DOCUMENT_BYTES_MAX));
    if (!issuer.url.equals(metadata.get("issuer"))) {
      throw new IOException(
          "its metadata names another issuer: configure the issuer exactly as it names itself");
    }
    return metadata;
  }

  private String address(Map<String, Object> metadata, String member) throws IOException {
    if (metadata.get(member) instanceof String url && url.startsWith(issuer.url + "/")) {
      return url;
    }
    throw new IOException(
        "`" + member + "` of its metadata is missing, or does not begin with the issuer");
  }

  private byte[] get(String url, int bytesMax) throws IOException {
    return transport
        .get(url, bytesMax)
        .orElseThrow(() -> new IOException(url + " answers with the status 404, not 200"));
  }

  private void warn(String what, Throwable cause) {
    // Closing interrupts the requests that are in progress.
    if (!threads.isShutdown()) {
      LOG.log(Level.WARNING, what + ": " + cause);
    }
  }
}
