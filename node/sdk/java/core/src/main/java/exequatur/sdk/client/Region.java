package exequatur.sdk.client;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.CompletableFuture.failedFuture;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.net.http.HttpTimeoutException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;

/**
 * A region with its stand-ins, and the rule that chooses between them.
 *
 * <p>A stand-in gets a request only if it says that it serves, and the region answers {@code
 * /in-service} with a server error or not at all. Either condition alone would let one party, or
 * one lost packet, send people's tokens abroad.
 */
final class Region {
  /** The time after which a region that was silent is asked again. */
  private static final Duration SILENT_PAUSE = Duration.ofSeconds(5);

  final String name;
  final String clientId;
  final Endpoint own;
  private final List<Endpoint> standIns;
  private final boolean mayUseStandIns;
  private final Timing timing;
  private volatile boolean isAway;
  private volatile Duration silentUntil;

  Region(
      String name,
      String clientId,
      Endpoint own,
      List<Endpoint> standIns,
      boolean mayUseStandIns,
      Timing timing) {
    this.name = name;
    this.clientId = clientId;
    this.own = own;
    this.standIns = standIns;
    this.mayUseStandIns = mayUseStandIns;
    this.timing = timing;
  }

  /** Sends a token request to the region, or to the stand-in that serves in its place. */
  CompletableFuture<Token> request(Map<String, String> form) {
    return askWhoServes(form)
        .exceptionallyCompose(
            failure -> {
              if (standIns.isEmpty() || !isSentOn(Futures.cause(failure))) {
                return failedFuture(failure);
              }
              // The region may have returned between two requests, so each side named the other.
              isAway = false;
              return askWhoServes(form);
            });
  }

  private static boolean isSentOn(Throwable failure) {
    return failure instanceof UnavailableException e
        && (e.is("region_out_of_service") || e.is("stand_in_not_asked"));
  }

  private CompletableFuture<Token> askWhoServes(Map<String, String> form) {
    // During an outage, the region gets the question whether it serves, and no token.
    return standInIf(isAway)
        .thenCompose(
            standIn -> standIn.isPresent() ? turnTo(standIn.get(), form) : askRegionFirst(form));
  }

  private CompletableFuture<Token> askRegionFirst(Map<String, String> form) {
    CompletableFuture<Token> answer =
        own.request(form)
            .thenApply(
                token -> {
                  isAway = false;
                  return token;
                });
    CompletableFuture<Token> result =
        answer
            .handle((token, failure) -> false)
            .completeOnTimeout(true, timing.silence().toNanos(), NANOSECONDS)
            .thenComposeAsync(this::standInIf, Futures.STEPS)
            .thenCompose(
                standIn ->
                    standIn.isPresent()
                        ? turnTo(standIn.get(), form)
                        // Without a stand-in that serves, a slow region has the rest of its time.
                        : answer.exceptionallyCompose(failure -> recover(failure, form)));
    // A late answer of the region does not wait for a stand-in that is silent too.
    var unused = answer.thenAccept(result::complete);
    return result;
  }

  private CompletableFuture<Token> recover(Throwable failure, Map<String, String> form) {
    return standInIf(Futures.cause(failure) instanceof UnavailableException e && e.isOutage())
        .thenCompose(
            standIn -> standIn.isPresent() ? turnTo(standIn.get(), form) : failedFuture(failure));
  }

  private CompletableFuture<Token> turnTo(Endpoint standIn, Map<String, String> form) {
    isAway = true;
    if (!mayUseStandIns) {
      return failedFuture(
          new UnavailableException(
              ("the region `%s` is out of service, and its stand-in %s is not used, "
                      + "because the client's secret is valid at home too: authenticate with a key,"
                      + " or set `secretToStandIns`")
                  .formatted(name, standIn.issuer)));
    }
    return standIn.request(form);
  }

  private CompletableFuture<Optional<Endpoint>> standInIf(boolean isNeeded) {
    return servingStandIn(isNeeded ? standIns : List.of());
  }

  /** Returns the first of these stand-ins that serves, unless the region itself does. */
  private CompletableFuture<Optional<Endpoint>> servingStandIn(List<Endpoint> candidates) {
    if (candidates.isEmpty()) {
      return completedFuture(Optional.empty());
    }
    Endpoint standIn = candidates.get(0);
    return standIn
        .askInService(timing.answer())
        .handleAsync((status, failure) -> failure == null && status == 204, Futures.STEPS)
        .thenCompose(
            serves ->
                serves
                    ? isOutOfService()
                        .thenApply(isOut -> isOut ? Optional.of(standIn) : Optional.empty())
                    : servingStandIn(candidates.subList(1, candidates.size())));
  }

  private CompletableFuture<Boolean> isOutOfService() {
    if (timing.isBefore(silentUntil)) {
      return completedFuture(true);
    }
    return own.askInService(timing.question())
        .handleAsync(
            (status, failure) -> {
              Throwable cause = Futures.cause(failure);
              if (cause instanceof TimeoutException || cause instanceof HttpTimeoutException) {
                silentUntil = timing.now().plus(SILENT_PAUSE);
              }
              return failure != null || status >= 500;
            },
            Futures.STEPS);
  }
}
