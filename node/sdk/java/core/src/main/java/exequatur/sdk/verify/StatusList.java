package exequatur.sdk.verify;

import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import java.util.Arrays;
import java.util.Map;
import java.util.zip.DataFormatException;
import java.util.zip.Inflater;

/** One version of a status list. Times are seconds since 1970. */
final class StatusList {
  static final int TEXT_BYTES_MAX = 2_500_000;

  /** The number of indexes in a list of a region. */
  static final int SIZE = 1 << 20;

  // Ten million statuses of one bit. A few compressed bytes can expand to far more.
  private static final int ARRAY_BYTES_MAX = 1_250_000;

  /** The key that has signed it. */
  final PublishedKey key;

  final long fetched;
  final long expires;
  final long ttl;

  /**
   * No revocation before this time is missing. A node that has just started omits it: then null.
   */
  final Long asOf;

  private final int bits;
  private final byte[] array;

  /** Throws IllegalArgumentException if the claims are malformed. */
  StatusList(Map<String, Object> claims, PublishedKey key, long now) {
    this.key = key;
    fetched = now;
    expires = Claims.seconds(claims.get("exp"));
    ttl = Claims.seconds(claims.get("ttl"));
    asOf = claims.containsKey("as_of") ? Claims.seconds(claims.get("as_of")) : null;
    Map<String, Object> list = Json.object(claims.get("status_list"));
    bits = Claims.index(list.get("bits"), Byte.SIZE + 1);
    String packed = Json.string(list, "lst");
    if (Integer.bitCount(bits) != 1 || packed == null) {
      throw new IllegalArgumentException(
          "the status list lacks `lst`, or `bits` is not 1, 2, 4 or 8");
    }
    array = inflate(Jose.decode(packed));
  }

  boolean isOld(long now) {
    return Math.min(fetched + ttl, expires) <= now;
  }

  /** Returns 0 for a valid token, and -1 beyond the end of the list. */
  int status(int index) {
    int bit = index * bits;
    return bit / 8 < array.length ? (array[bit / 8] >> (bit % 8)) & ((1 << bits) - 1) : -1;
  }

  private static byte[] inflate(byte[] packed) {
    Inflater inflater = new Inflater();
    try {
      inflater.setInput(packed);
      byte[] buffer = new byte[ARRAY_BYTES_MAX + 1];
      int length = inflater.inflate(buffer);
      if (!inflater.finished() || inflater.getRemaining() > 0 || length > ARRAY_BYTES_MAX) {
        throw new DataFormatException();
      }
      return Arrays.copyOf(buffer, length);
    } catch (DataFormatException e) {
      throw new IllegalArgumentException(
          "`lst` is not one complete zlib stream of acceptable length", e);
    } finally {
      inflater.end();
    }
  }
}
