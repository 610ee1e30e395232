package exequatur.sdk.client;

import java.time.Duration;
import java.util.function.LongSupplier;

/**
 * The clock and the timeouts of a client, which tests replace.
 *
 * @param nanos a monotonic clock
 * @param answer the time that a region has for a whole answer
 * @param silence the time without an answer of the home region after which its stand-ins are asked
 * @param question the time that a home region has to say whether it serves
 */
record Timing(LongSupplier nanos, Duration answer, Duration silence, Duration question) {
  static final Timing REAL =
      new Timing(
          System::nanoTime, Duration.ofSeconds(10), Duration.ofSeconds(3), Duration.ofSeconds(2));

  /** Returns the time since an arbitrary origin. */
  Duration now() {
    return Duration.ofNanos(nanos.getAsLong());
  }

  /** Returns whether a time of {@link #now} is still to come. Null stands for none. */
  boolean isBefore(Duration time) {
    return time != null && now().compareTo(time) < 0;
  }
}
