package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Jose;
import exequatur.sdk.internal.Json;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/**
 * Decides about requests to one service. Nothing here reads a clock or a socket. Times are seconds
 * since 1970.
 */
final class Service {
  private static final int TOKEN_LENGTH_MAX = 16 * 1024;

  final Issuer home;
  final boolean discoversStandIns;
  private final String audience;
  private final String type;
  private final String baseUrl;
  private final Duration maxStaleness;
  private final boolean acceptsUnknown;
  private final int tokensKept;

  /** Verified tokens by their hashes, the oldest first. */
  private final Map<String, Token> tokens = new LinkedHashMap<>();

  private final UsedProofs proofs;

  /** Null while they are to be discovered, and the home region's metadata has never been read. */
  private volatile Map<String, Issuer> standIns;

  /** An answer, and the documents that should be renewed for later requests. */
  record Decision<T>(T answer, List<Due> due) {}

  /** Where and since when a token has a status. */
  private record Entry(Issuer issuer, long begins, String list, int index) {}

  /** A token whose signature, issuer and audience are verified. */
  private record Token(Access access, PublishedKey key, Entry entry) {}

  Service(Verifier.Builder options) {
    home = Issuer.region(options.issuer);
    discoversStandIns = options.standIns == null;
    audience = options.audience;
    type = options.typ.toLowerCase(Locale.ROOT);
    String base =
        options.baseUrl != null
            ? options.baseUrl
            : audience.replaceFirst("^([^/]*//[^/?#]*).*", "$1");
    baseUrl = base.replaceFirst("/+$", "");
    maxStaleness = options.maxStaleness;
    acceptsUnknown = options.acceptUnknown;
    tokensKept = options.tokensKept;
    proofs = new UsedProofs(options.proofsKept);
    if (!discoversStandIns) {
      takeStandIns(options.standIns);
    }
  }

  /** Returns the home region or a stand-in, or else null. */
  Issuer issuer(String url) {
    Map<String, Issuer> known = standIns;
    if (home.url.equals(url)) {
      return home;
    }
    return known == null || url == null ? null : known.get(url);
  }

  /**
   * Replaces the stand-ins, and keeps the documents of those that remain. Returns whether anything
   * has changed.
   */
  synchronized boolean takeStandIns(List<String> urls) {
    Map<String, Issuer> previous = standIns;
    Map<String, Issuer> next = new LinkedHashMap<>();
    for (String url : urls) {
      next.put(
          url,
          previous != null && previous.containsKey(url) ? previous.get(url) : Issuer.standIn(url));
    }
    standIns = next;
    return !next.equals(previous);
  }

  /**
   * Returns who sends a request.
   *
   * @param tried the documents that this request has already waited for
   */
  Decision<Access> verify(Request request, List<String> scopes, long now, Collection<Due> tried)
      throws RefusalException {
    String[] words = request.header("Authorization").split(" ", 2);
    String scheme = words[0].toLowerCase(Locale.ROOT);
    boolean hasProofScheme = scheme.equals("dpop");
    if (!(hasProofScheme || scheme.equals("bearer")) || words.length < 2 || words[1].isBlank()) {
      throw new RefusalException(Reason.MISSING);
    }
    try {
      String text = words[1].strip();
      String hash = Jose.sha256(text.getBytes(UTF_8));
      Token token = recallOrRead(text, hash, now);
      if (token.access.expires().getEpochSecond() <= now) {
        throw new RefusalException(Reason.EXPIRED);
      }
      if (token.entry.begins > now + Proof.CLOCKS_APART_SECONDS) {
        throw new RefusalException(Reason.NOT_YET_VALID);
      }
      Optional<Proof> proof =
          checkBinding(token.access.claims(), request, hasProofScheme, hash, now);
      if (!token.access.scopes().containsAll(scopes)) {
        RefusalException refusal = new RefusalException(Reason.SCOPE);
        refusal.scope = String.join(" ", scopes);
        throw refusal;
      }
      Decision<Status> status = checkStatus(token.entry, now, tried);
      // Last, because a request that waits for a document is decided again.
      if (proof.isPresent()) {
        proofs.use(proof.get(), now);
      }
      Access access =
          status.answer.answer() == Status.Answer.VALID
              ? token.access
              : new Access(token.access, status.answer.since().orElse(Instant.EPOCH));
      return new Decision<>(access, status.due);
    } catch (RefusalException refusal) {
      refusal.hasProofScheme = hasProofScheme;
      throw refusal;
    }
  }

  /** Returns the status of a token that another library has verified. */
  Decision<Status> status(Map<String, ?> claims, long now) throws RefusalException {
    return statusOf(entryOf(claims, now), now);
  }

  /** Does what {@link #status} does, and refuses a token as {@link #verify} would. */
  Decision<Status> requireValid(Map<String, ?> claims, long now, Collection<Due> tried)
      throws RefusalException {
    return checkStatus(entryOf(claims, now), now, tried);
  }

  /**
   * Turns the 503 for a token of the home region into 401 if that is out of service and a stand-in
   * serves, because clients replace a token only after 401.
   *
   * @param began the arrival of the request. The answers of {@code /in-service} count as of then,
   *     because they would be too old after its wait for a silent region.
   */
  RefusalException referToStandIn(
      RefusalException refusal, long began, long now, Collection<Due> tried) {
    Map<String, Issuer> others = standIns;
    InServiceAnswers ofHome = home.inService();
    boolean isHomeRecent = ofHome.isRecent(began, now);
    if (!home.equals(refusal.issuer)
        || others == null
        || others.isEmpty()
        || (isHomeRecent && ofHome.serves())) {
      return refusal;
    }
    List<Due> wanted = new ArrayList<>();
    if (!isHomeRecent) {
      wanted.add(Due.inService(home));
    }
    boolean wasLost = false;
    boolean isLost = false;
    for (Issuer standIn : others.values()) {
      InServiceAnswers answers = standIn.inService();
      boolean isRecent = answers.isRecent(began, now);
      if (!isRecent) {
        wanted.add(Due.inService(standIn));
      }
      if (ofHome.isAway() && answers.serves()) {
        wasLost = true;
        isLost |= isHomeRecent && isRecent;
      }
    }
    // An evacuated region still publishes, so a request that has begun to fetch from it continues.
    boolean isFetching = tried.stream().anyMatch(due -> due.kind() != Due.Kind.IN_SERVICE);
    RefusalException answer = refusal;
    if (isLost) {
      answer = new RefusalException(Reason.STAND_IN_SERVES);
      answer.hasProofScheme = refusal.hasProofScheme;
      wanted.clear();
    }
    if (refusal.due != null) {
      wanted.add(wasLost && !isFetching ? wanted.size() : 0, refusal.due);
    }
    wanted.removeAll(tried);
    answer.due = !wanted.isEmpty() && (!isLost || isFetching) ? wanted.remove(0) : null;
    answer.background = wanted;
    return answer;
  }

  private Entry entryOf(Map<String, ?> claims, long now) throws RefusalException {
    Issuer issuer = requireIssuer(claims, now);
    try {
      return entry(
          claims, issuer, claims.containsKey("iat") ? Claims.seconds(claims.get("iat")) : now);
    } catch (IllegalArgumentException e) {
      throw new RefusalException(Reason.MALFORMED);
    }
  }

  private Token recallOrRead(String text, String hash, long now) throws RefusalException {
    Token token;
    synchronized (tokens) {
      token = tokens.get(hash);
    }
    if (token != null && isStillTrusted(token)) {
      return token;
    }
    token = read(text, now);
    synchronized (tokens) {
      tokens.put(hash, token);
      if (tokens.size() > tokensKept) {
        tokens.remove(tokens.keySet().iterator().next());
      }
    }
    return token;
  }

  /**
   * A key that is no longer published ends its tokens, and so does a stand-in that is no longer
   * named.
   */
  private boolean isStillTrusted(Token token) {
    Issuer issuer = token.entry.issuer;
    return issuer.equals(issuer(issuer.url))
        && token.key.equals(issuer.keys().ofTokens().get(token.key.id()));
  }

  /** Checks what depends neither on the request nor on the times of the token. */
  private Token read(String text, long now) throws RefusalException {
    if (text.startsWith("exq_")) {
      throw new RefusalException(Reason.OPAQUE);
    }
    try {
      Jws signed = new Jws(text, TOKEN_LENGTH_MAX);
      if (!signed.type().equals(type)) {
        throw new RefusalException(Reason.WRONG_TYPE);
      }
      Map<String, Object> claims = signed.claims();
      Issuer issuer = requireIssuer(claims, now);
      if (!Objects.equals(claims.get("exq_home"), issuer.home)) {
        throw new RefusalException(Reason.ISSUER);
      }
      Issuer.Keys keys = issuer.keys();
      PublishedKey key = keys.ofTokens().get(signed.keyId());
      if (key == null) {
        throw keys.areCurrent(now)
            ? new RefusalException(Reason.KEY_UNKNOWN, Due.keys(issuer))
            : RefusalException.lacking(Due.keys(issuer));
      }
      if (!key.hasSigned(signed)) {
        throw new RefusalException(Reason.SIGNATURE);
      }
      if (!audience.equals(claims.get("aud"))
          && !Claims.strings(claims.get("aud")).contains(audience)) {
        throw new RefusalException(Reason.AUDIENCE);
      }
      long begins = Claims.seconds(claims.get("iat"));
      if (claims.containsKey("nbf")) {
        begins = Math.max(begins, Claims.seconds(claims.get("nbf")));
      }
      return new Token(new Access(signed), key, entry(claims, issuer, begins));
    } catch (IllegalArgumentException e) {
      throw new RefusalException(Reason.MALFORMED);
    }
  }

  private Issuer requireIssuer(Map<String, ?> claims, long now) throws RefusalException {
    // Read first: they may be discovered at any moment, and a miss from before that says nothing.
    boolean areStandInsKnown = standIns != null;
    String url = String.valueOf(claims.get("iss"));
    Issuer issuer = issuer(url);
    if (issuer != null) {
      return issuer;
    }
    if (discoversStandIns && url.contains(Issuer.STAND_IN_SEPARATOR)) {
      // Only the home region is asked. Nothing is ever fetched from an address that just a token
      // names.
      if (!areStandInsKnown) {
        throw new RefusalException(Reason.UNAVAILABLE, Due.keys(home));
      }
      if (home.keys().areOld(now)) {
        throw new RefusalException(Reason.ISSUER, Due.keys(home));
      }
    }
    throw new RefusalException(Reason.ISSUER);
  }

  private static Entry entry(Map<String, ?> claims, Issuer issuer, long begins) {
    Map<String, Object> reference =
        Json.object(Json.object(claims.get("status")).get("status_list"));
    String uri = Json.string(reference, "uri");
    int index = Claims.index(reference.get("idx"), StatusList.SIZE);
    if (!issuer.publishes(uri) || index < 0) {
      throw new IllegalArgumentException("the status is not in a list of the issuer");
    }
    return new Entry(issuer, begins, uri, index);
  }

  /** Checks that the sender has the token's key (RFC 9449 section 7, RFC 8705 section 3). */
  private Optional<Proof> checkBinding(
      Map<String, Object> claims, Request request, boolean hasProofScheme, String hash, long now)
      throws RefusalException {
    if (!claims.containsKey("cnf") && !hasProofScheme) {
      return Optional.empty();
    }
    Map<String, Object> binding = Json.object(claims.get("cnf"));
    if (binding.size() == 1 && binding.get("jkt") instanceof String thumbprint) {
      String proof = request.header("DPoP");
      if (!hasProofScheme || proof.isEmpty()) {
        throw new RefusalException(Reason.PROOF_MISSING);
      }
      String url = request.path().map(path -> baseUrl + path).orElse("");
      return Optional.of(Proof.check(proof, request.method(), url, hash, thumbprint, now));
    }
    if (binding.size() == 1
        && !hasProofScheme
        && binding.get("x5t#S256") instanceof String thumbprint) {
      if (!request.hasCertificate(thumbprint)) {
        throw new RefusalException(Reason.CERTIFICATE);
      }
      return Optional.empty();
    }
    throw new RefusalException(Reason.BINDING);
  }

  private Decision<Status> checkStatus(Entry entry, long now, Collection<Due> tried)
      throws RefusalException {
    Decision<Status> status = statusOf(entry, now);
    return switch (status.answer.answer()) {
      case VALID -> status;
      case REVOKED -> throw new RefusalException(Reason.REVOKED);
      case UNKNOWN -> {
        Due list = Due.list(entry.issuer, entry.list);
        boolean isDue = status.due.contains(list);
        if (acceptsUnknown && (!isDue || tried.contains(list))) {
          yield status;
        }
        RefusalException refusal = new RefusalException(Reason.UNKNOWN, isDue ? list : null);
        refusal.since = status.answer.since().orElse(null);
        refusal.issuer = acceptsUnknown ? null : entry.issuer;
        throw refusal;
      }
    };
  }

  /** Checks what depends on the age of documents. If the list is due, it is the first document. */
  private Decision<Status> statusOf(Entry entry, long now) throws RefusalException {
    Issuer issuer = entry.issuer;
    Issuer.Revocations known = issuer.revocations();
    if (known.wasReported(entry.list, entry.index)) {
      return new Decision<>(Status.REVOKED, List.of());
    }
    List<Due> due = new ArrayList<>();
    Issuer.Keys keys = issuer.keys();
    if (!keys.areCurrent(now)) {
      throw RefusalException.lacking(Due.keys(issuer));
    }
    if (keys.areOld(now)) {
      due.add(Due.keys(issuer));
    }
    if (issuer.home != null) {
      checkHomeIsAway(entry.begins, now).ifPresent(due::add);
      // The stand-ins are read with these keys. Otherwise one that the home region has removed
      // would stay trusted for as long as only its tokens arrive.
      if (discoversStandIns && home.keys().areOld(now)) {
        due.add(Due.keys(home));
      }
    }
    StatusList list = known.lists().get(entry.list);
    if (list == null || list.expires <= now) {
      throw RefusalException.lacking(Due.list(issuer, entry.list));
    }
    if (list.status(entry.index) < 0) {
      throw new RefusalException(Reason.MALFORMED);
    }
    // A list without `as_of` may lack revocations, so it only adds to the last one that had it.
    StatusList dated = known.dated().getOrDefault(entry.list, list);
    if (list.status(entry.index) != 0 || dated.status(entry.index) != 0) {
      return new Decision<>(Status.REVOKED, List.of());
    }
    long since = Math.max(dated.asOf == null ? 0 : dated.asOf, known.asOf());
    // A list that does not change is signed once in a `ttl`, and then used for another one.
    long allowed = maxStaleness == null ? 2 * list.ttl + 30 : maxStaleness.toSeconds();
    boolean isKnown = since > 0 && now - since <= allowed;
    // The region may have a better list at any moment.
    boolean isPoor = !isKnown || list.asOf == null;
    if (list.isOld(now) || (isPoor && list.fetched != now)) {
      due.add(0, Due.list(issuer, entry.list));
    }
    if (isKnown) {
      return new Decision<>(Status.VALID, due);
    }
    Optional<Instant> time =
        since > 0 ? Optional.of(Instant.ofEpochSecond(since)) : Optional.empty();
    return new Decision<>(new Status(Status.Answer.UNKNOWN, time), due);
  }

  /** Refuses the token of a stand-in unless the home region was found out of service. */
  private Optional<Due> checkHomeIsAway(long begins, long now) throws RefusalException {
    InServiceAnswers status = home.inService();
    boolean isOld = status.isOld(now);
    if (status.admits(begins, now)) {
      return isOld ? Optional.of(Due.inService(home)) : Optional.empty();
    }
    throw isOld
        ? new RefusalException(Reason.UNAVAILABLE, Due.inService(home))
        : new RefusalException(Reason.HOME_SERVES);
  }
}
