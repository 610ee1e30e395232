package exequatur.sdk.client;

import java.time.Duration;
import java.util.function.LongSupplier;

/**
 * The clock and the timeout of a client, which tests replace.
 *
 * @param nanos a monotonic clock
 * @param answer the time that a region has for a whole answer
 */
record Timing(LongSupplier nanos, Duration answer) {
  static final Timing REAL = new Timing(System::nanoTime, Duration.ofSeconds(10));

  /** Returns the time since an arbitrary origin. */
  Duration now() {
    return Duration.ofNanos(nanos.getAsLong());
  }

  /** Returns whether a time of {@link #now} is still to come. Null stands for none. */
  boolean isBefore(Duration time) {
    return time != null && now().compareTo(time) < 0;
  }
}
