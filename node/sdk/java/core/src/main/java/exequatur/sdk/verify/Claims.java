package exequatur.sdk.verify;

import java.time.Instant;
import java.util.Date;
import java.util.List;

/** Reads the values of claims. */
final class Claims {
  private Claims() {}

  /**
   * Reads seconds since 1970, also in the types that Nimbus and Spring use. The result fits an
   * {@link Instant}, so adding a duration cannot overflow.
   *
   * @throws IllegalArgumentException for anything else
   */
  static long seconds(Object value) {
    if (value instanceof Instant instant) {
      return instant.getEpochSecond();
    }
    if (value instanceof Date date) {
      return date.toInstant().getEpochSecond();
    }
    if (value instanceof Number number && Double.isFinite(number.doubleValue())) {
      return Math.max(
          Instant.MIN.getEpochSecond(), Math.min(number.longValue(), Instant.MAX.getEpochSecond()));
    }
    throw new IllegalArgumentException("a time is not a number of seconds");
  }

  /** Returns a whole number from 0 to {@code size - 1}, or else -1. */
  static int index(Object value, int size) {
    long index =
        value instanceof Long || value instanceof Integer ? ((Number) value).longValue() : -1;
    return index >= 0 && index < size ? (int) index : -1;
  }

  /** Returns the strings of an array, and none for another value. */
  static List<String> strings(Object value) {
    return value instanceof List<?> list
        ? list.stream().filter(String.class::isInstance).map(String.class::cast).toList()
        : List.of();
  }
}
