package exequatur.sdk.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;

/** The token of one subject for one service, and its renewal. */
final class KeptToken {
  /** The part of a token's lifetime after which it is renewed. */
  private static final int RENEWED_AFTER_PERCENT = 80;

  /** The time between two attempts to renew a token that is still valid. */
  private static final Duration PAUSE = Duration.ofSeconds(10);

  /** The longest total wait for a region that says when to repeat a request. */
  private static final long PATIENCE_SECONDS = 5;

  /** The refusals of a renewal that end the earlier token too. */
  private static final Set<String> ENDING =
      Set.of("login_revoked", "subject_blocked", "client_blocked");

  private final Timing timing;
  private Token token;
  private Duration renewAt;
  private Duration endsAt;
  private String refreshToken;
  private CompletableFuture<Token> renewal;

  KeptToken(Timing timing) {
    this.timing = timing;
  }

  /** Returns a valid token, from {@code issue} if necessary. Simultaneous calls share a request. */
  synchronized CompletableFuture<Token> get(Supplier<CompletableFuture<Token>> issue) {
    // While one caller waits for the next token, the others use this one.
    if (isValid() && (timing.isBefore(renewAt) || renewal != null)) {
      return completedFuture(token);
    }
    if (renewal == null) {
      renewal =
          renew(issue, Futures.STEPS, 0)
              .whenCompleteAsync((issued, failure) -> endRenewal(), Futures.STEPS);
    }
    // A caller that cancels its copy does not affect the others.
    return renewal.copy();
  }

  synchronized void refuse() {
    token = null;
  }

  /** Returns the refresh token of the login that the home region keeps, or null. */
  synchronized String refreshToken() {
    return refreshToken;
  }

  private boolean isValid() {
    return token != null && !token.isRefused && timing.isBefore(endsAt);
  }

  private synchronized void endRenewal() {
    renewal = null;
  }

  private CompletableFuture<Token> renew(
      Supplier<CompletableFuture<Token>> issue, Executor start, long waitedSeconds) {
    return completedFuture(issue)
        .thenComposeAsync(Supplier::get, start)
        .thenApply(this::keep)
        .exceptionallyCompose(failure -> recover(Futures.cause(failure), issue, waitedSeconds));
  }

  private synchronized Token keep(Token issued) {
    Duration now = timing.now();
    token = issued;
    renewAt = now.plus(issued.lifetime.multipliedBy(RENEWED_AFTER_PERCENT).dividedBy(100));
    endsAt = now.plus(issued.lifetime);
    if (issued.refreshToken != null) {
      refreshToken = issued.refreshToken;
    }
    return issued;
  }

  private synchronized CompletableFuture<Token> recover(
      Throwable failure, Supplier<CompletableFuture<Token>> issue, long waitedSeconds) {
    if (isValid() && failure instanceof ExequaturException e && ENDING.stream().noneMatch(e::is)) {
      renewAt = timing.now().plus(PAUSE);
      return completedFuture(token);
    }
    token = null;
    if (failure instanceof UnavailableException e && e.retryAfter().isPresent()) {
      long seconds = e.retryAfter().get().toSeconds();
      // A wait of zero counts too, so that the repetitions end.
      long total = waitedSeconds + Math.max(seconds, 1);
      if (total <= PATIENCE_SECONDS) {
        return renew(
            issue, CompletableFuture.delayedExecutor(seconds, SECONDS, Futures.STEPS), total);
      }
    }
    return failedFuture(failure);
  }
}
