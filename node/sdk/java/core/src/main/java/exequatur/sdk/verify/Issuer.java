package exequatur.sdk.verify;

import exequatur.sdk.internal.Json;
import java.util.BitSet;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import java.util.regex.Pattern;

/**
 * What an issuer has published, as far as it is known. Times are seconds since 1970.
 *
 * <p>Requests read without a lock: a change of keys or revocations replaces an immutable snapshot.
 */
final class Issuer {
  // Keys are fetched again at the first age, and not used from the second. A revoked key thus ends
  // within five minutes.
  private static final long KEYS_RENEWED_SECONDS = 120;
  private static final long KEYS_MAX_SECONDS = 300;
  // A token lives for an hour at most. By then the list contains its revocation.
  private static final long EVENTS_KEPT_SECONDS = 2 * 3600;
  // The answer 410 to a list counts for this long. The region serves the same list again after its
  // return.
  private static final long GONE_SECONDS = 5;
  private static final Pattern LIST_PATH = Pattern.compile("/statuslists/[0-9a-f]{16}");

  final String url;

  /** The lists whose address has answered 410, and the time of that answer. */
  private final Map<String, Long> gone = new ConcurrentHashMap<>();

  private volatile Keys keys = new Keys(Map.of(), Map.of(), 0);
  private volatile Revocations revocations = new Revocations(Map.of(), Map.of(), Map.of(), 0, 0);

  /**
   * Only {@code ofLists} verify lists, so that the thief of a key for access tokens cannot undo
   * revocations.
   */
  record Keys(Map<String, PublishedKey> ofTokens, Map<String, PublishedKey> ofLists, long fetched) {
    /** Returns whether the keys may be used. They may not after the clock was set back. */
    boolean areCurrent(long now) {
      return !ofTokens.isEmpty()
          && now - fetched >= -Proof.CLOCKS_APART_SECONDS
          && now - fetched < KEYS_MAX_SECONDS;
    }

    boolean areOld(long now) {
      return now < fetched || now - fetched >= KEYS_RENEWED_SECONDS;
    }
  }

  /**
   * What lists and feed have said.
   *
   * @param dated the last version of each list that had {@code as_of}
   * @param asOf the time up to which the feed has reported everything, or 0
   */
  record Revocations(
      Map<String, StatusList> lists,
      Map<String, StatusList> dated,
      Map<String, Marks> reported,
      long asOf,
      long resets) {
    /** Keeps the dated lists, since a node that has just started may send the next one. */
    Revocations reset() {
      return new Revocations(Map.of(), dated, Map.of(), 0, resets + 1);
    }

    boolean wasReported(String uri, int index) {
      Marks marks = reported.get(uri);
      return marks != null && marks.has(index);
    }
  }

  /**
   * The indexes of one list that the feed has reported. Snapshots share it, since it only grows.
   */
  static final class Marks {
    private final BitSet indexes = new BitSet();
    private long changed;

    synchronized void add(int index, long now) {
      indexes.set(index);
      changed = now;
    }

    synchronized boolean has(int index) {
      return indexes.get(index);
    }

    synchronized boolean isOld(long now) {
      return changed <= now - EVENTS_KEPT_SECONDS;
    }
  }

  /** A list is signed with a key that is not known yet. */
  static final class UnknownKeyException extends IllegalArgumentException {
    private static final long serialVersionUID = 1L;

    UnknownKeyException() {
      super("the status list is signed with an unknown key");
    }
  }

  Issuer(String url) {
    this.url = url;
  }

  /** Records that the address of a list has answered 410, as it does while a stand-in serves. */
  void takeGone(String uri, long now) {
    gone.values().removeIf(answered -> answered + GONE_SECONDS <= now);
    gone.put(uri, now);
  }

  /** Returns whether the address of a list has answered 410 a moment ago. */
  boolean isGone(String uri, long now) {
    Long answered = gone.get(uri);
    return answered != null && answered <= now && now < answered + GONE_SECONDS;
  }

  Keys keys() {
    return keys;
  }

  Revocations revocations() {
    return revocations;
  }

  /**
   * Returns whether the text, which may be null, is the address of a status list of this issuer.
   */
  boolean publishes(String uri) {
    return uri != null
        && uri.startsWith(url)
        && LIST_PATH.matcher(uri).region(url.length(), uri.length()).matches();
  }

  /**
   * Replaces the keys by the JWK sets that were requested at {@code now}.
   *
   * @throws IllegalArgumentException if a set has no usable key; then neither is replaced
   */
  synchronized void takeKeys(byte[] tokenSet, byte[] listSet, long now) {
    Map<String, PublishedKey> ofTokens = PublishedKey.readSet(tokenSet, keys.ofTokens, "a token");
    Map<String, PublishedKey> ofLists =
        PublishedKey.readSet(listSet, keys.ofLists, "a status list");
    // Lists end with their key. Otherwise a stand-in could sign one with a key of its own that
    // outlasts the failover.
    Predicate<StatusList> hasEnded = list -> !list.key.equals(ofLists.get(list.key.id()));
    Revocations known = revocations;
    revocations =
        new Revocations(
            without(known.lists, hasEnded),
            without(known.dated, hasEnded),
            known.reported,
            known.asOf,
            known.resets);
    keys = new Keys(ofTokens, ofLists, now);
  }

  /**
   * Replaces a status list.
   *
   * @param resets the number of resets when the list was requested
   * @return false if the feed has reset since, so that this version is too old
   * @throws IllegalArgumentException if the version is not acceptable
   */
  boolean takeList(String uri, String text, long resets, long now) {
    StatusList list = readList(uri, text, now);
    synchronized (this) {
      Revocations known = revocations;
      if (known.resets != resets) {
        return false;
      }
      Map<String, StatusList> lists = without(known.lists, old -> old.expires <= now);
      Map<String, StatusList> dated = without(known.dated, old -> old.expires <= now);
      lists.put(uri, list);
      if (list.asOf != null) {
        dated.put(uri, list);
      }
      revocations = new Revocations(lists, dated, known.reported, known.asOf, resets);
      gone.remove(uri);
      return true;
    }
  }

  /** Acts on an event of the feed. */
  synchronized void takeEvent(String name, Map<String, Object> data, long now) {
    Revocations known = revocations;
    switch (name) {
      case "reset" -> revocations = known.reset();
      case "as_of" -> {
        long asOf = data.get("as_of") instanceof Long time ? Claims.seconds(time) : 0;
        revocations = new Revocations(known.lists, known.dated, known.reported, asOf, known.resets);
      }
      case "revoked" -> {
        String uri = Json.string(data, "list");
        int index = Claims.index(data.get("index"), StatusList.SIZE);
        if (publishes(uri) && index >= 0) {
          Map<String, Marks> reported = new HashMap<>(known.reported);
          reported.computeIfAbsent(uri, _ -> new Marks()).add(index, now);
          reported.values().removeIf(marks -> marks.isOld(now));
          revocations =
              new Revocations(known.lists, known.dated, reported, known.asOf, known.resets);
        }
      }
      default -> {
        // Later versions may add events.
      }
    }
  }

  private StatusList readList(String uri, String text, long now) {
    Jws signed = new Jws(text, StatusList.TEXT_BYTES_MAX);
    Map<String, Object> claims = signed.claims();
    if (!signed.type().equals("statuslist+jwt")
        || !url.equals(claims.get("iss"))
        || !uri.equals(claims.get("sub"))) {
      throw new IllegalArgumentException("the document is not the status list of this address");
    }
    PublishedKey key = keys.ofLists.get(signed.keyId());
    if (key == null) {
      throw new UnknownKeyException();
    }
    if (!key.hasSigned(signed)) {
      throw new IllegalArgumentException("the signature of the status list is invalid");
    }
    StatusList list = new StatusList(claims, key, now);
    if (list.expires <= now) {
      throw new IllegalArgumentException("the status list has expired");
    }
    return list;
  }

  private static Map<String, StatusList> without(
      Map<String, StatusList> lists, Predicate<StatusList> hasEnded) {
    Map<String, StatusList> kept = new HashMap<>(lists);
    kept.values().removeIf(hasEnded);
    return kept;
  }
}
