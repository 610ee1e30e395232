package exequatur.sdk.verify;

import java.util.EnumMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;

/** Logs the refusals that a wrong setting would cause for every token, with nothing of a token. */
final class Hints {
  private static final System.Logger LOG = System.getLogger(Verifier.class.getName());

  /** The least time between two hints for one reason, because anybody can cause a refusal. */
  private static final long PAUSE_NANOS = TimeUnit.MINUTES.toNanos(10);

  private final Map<Reason, String> advice;
  private final LongSupplier nanoTime;
  private final Map<Reason, Long> logged = new EnumMap<>(Reason.class);

  Hints(Verifier.Builder options) {
    nanoTime = options.nanoTime;
    advice =
        Map.of(
            Reason.ISSUER,
            "the issuer `" + options.issuer + "` with the region's metadata",
            Reason.AUDIENCE,
            "the audience `" + options.audience + "` with the `id` of the service's `[[resource]]`",
            Reason.WRONG_TYPE,
            "the type `" + options.typ + "` with `typ` of the service's `[[resource]]`");
  }

  void refused(Reason reason) {
    if (advice.containsKey(reason) && takeTurn(reason)) {
      LOG.log(
          System.Logger.Level.WARNING,
          "a token was refused (%s): if it should be valid, compare %s"
              .formatted(reason.id(), advice.get(reason)));
    }
  }

  private synchronized boolean takeTurn(Reason reason) {
    long now = nanoTime.getAsLong();
    Long last = logged.get(reason);
    if (last != null && now - last < PAUSE_NANOS) {
      return false;
    }
    logged.put(reason, now);
    return true;
  }
}
