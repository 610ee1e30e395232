package exequatur.sdk.client;

import exequatur.sdk.internal.Json;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;

/** Says which region is the home region, by {@code home_regions} of the federation's file. */
final class HomeRegions {
  /** An entry that names the wrong region for so many subjects in a row is paused. */
  private static final int WRONG_SUBJECTS = 3;

  private static final Duration WRONG_PAUSE = Duration.ofSeconds(60);
  private static final int QUOTED_MAX = 200;

  /**
   * A home region, with the entry of the file that names it.
   *
   * @param claim the claim that names the region, or null if the entry depends on none
   * @param values those of that claim
   */
  record Entry(
      String region, String provider, boolean isForServices, String claim, Set<String> values) {}

  private final Map<String, Object> providers;
  private final Timing timing;
  private final Map<Entry, Set<String>> wrongFor = new HashMap<>();
  private final Map<Entry, Duration> pausedUntil = new HashMap<>();

  HomeRegions(Map<String, Object> providers, Timing timing) {
    this.providers = providers;
    this.timing = timing;
  }

  /**
   * Returns the entry for a token's claims.
   *
   * @throws ExequaturException if there is none, or it is paused
   */
  Entry find(Claims claims, boolean mayBeService) {
    Entry entry = lookUp(claims, mayBeService);
    if (isPaused(entry)) {
      throw new ExequaturException(
          ("the global token is not sent, because `%s` was not the home region of the "
                  + "last %d such subjects, although `home_regions` names it: get the newest "
                  + "file from the operators. The client tries again within %d s")
              .formatted(entry.region(), WRONG_SUBJECTS, WRONG_PAUSE.toSeconds()));
    }
    return entry;
  }

  private Entry lookUp(Claims claims, boolean mayBeService) {
    String provider = claims.text("iss");
    if (!providers.containsKey(provider)) {
      throw new ExequaturException(
          ("the global token is not sent, because `home_regions` does not contain its "
                  + "issuer `%s`: it has %s. Get the file from a region that accepts this "
                  + "provider")
              .formatted(printable(provider), new TreeSet<>(providers.keySet())));
    }
    Map<String, Object> rule = Json.object(providers.get(provider));
    Map<String, Object> services = Json.object(rule.get("services"));
    Entry entry;
    if (mayBeService && rule.containsKey("services") && claims.meet(services.get("when"))) {
      entry = new Entry(Json.string(services, "fixed"), provider, true, null, Set.of());
    } else {
      entry = ofPerson(provider, rule, claims);
    }
    if (entry.region() == null) {
      String step =
          entry.claim() == null
              ? "update the library"
              : "compare the claim `" + entry.claim() + "` with `home_regions`";
      throw new ExequaturException(
          "the global token is not sent, because its home region is unknown: "
              + step
              + ", and get the newest file from the operators");
    }
    return entry;
  }

  /** Returns the entry of a rule for people. Its region is null if the rule names none. */
  private static Entry ofPerson(String provider, Map<String, Object> rule, Claims claims) {
    String pointer = Json.string(rule, "from");
    if (pointer == null) {
      return new Entry(Json.string(rule, "fixed"), provider, false, null, Set.of());
    }
    Optional<List<String>> values = claims.homeValues(pointer);
    // A later claim counts only if the earlier ones are certainly absent.
    if (values.isEmpty() && rule.containsKey("otherwise")) {
      return ofPerson(provider, Json.object(rule.get("otherwise")), claims);
    }
    String region =
        values.isEmpty()
            ? Json.string(rule, "missing")
            : onlyRegion(values.get(), Json.object(rule.get("map")));
    return new Entry(region, provider, false, pointer, Set.copyOf(values.orElse(List.of())));
  }

  /** Returns the region of all values, or null if they have several, or one of them has none. */
  private static String onlyRegion(List<String> values, Map<String, Object> map) {
    Set<String> regions = new HashSet<>();
    values.forEach(value -> regions.add(Json.string(map, value)));
    return regions.size() == 1 ? regions.iterator().next() : null;
  }

  /** The claim is unverified, and must not forge lines in the log that shows the message. */
  private static String printable(String claim) {
    return claim.substring(0, Math.min(claim.length(), QUOTED_MAX)).replaceAll("[^!-~]", "?");
  }

  private synchronized boolean isPaused(Entry entry) {
    return timing.isBefore(pausedUntil.get(entry));
  }

  /** Records that an entry has named the right region. */
  synchronized void confirm(Entry entry) {
    wrongFor.remove(entry);
    pausedUntil.computeIfPresent(entry, (same, until) -> timing.isBefore(until) ? until : null);
  }

  /** Records that it has not. One subject may have moved; several show a wrong file. */
  synchronized void doubt(Entry entry, String subjectHash) {
    Set<String> subjects = wrongFor.computeIfAbsent(entry, same -> new HashSet<>());
    subjects.add(subjectHash);
    if (subjects.size() >= WRONG_SUBJECTS) {
      wrongFor.remove(entry);
      pausedUntil.put(entry, timing.now().plus(WRONG_PAUSE));
    }
  }
}
