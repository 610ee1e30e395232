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
import java.util.Optional;

/**
 * Decides about requests to one service. Nothing here reads a clock or a socket. Times are seconds
 * since 1970.
 */
final class Service {
  private static final int TOKEN_LENGTH_MAX = 16 * 1024;
  // The default maximum staleness for a token without `status`. It equals that of a list with the
  // default `ttl`.
  private static final long UNLISTED_STALENESS_SECONDS = 150;

  final Issuer issuer;
  private final String audience;
  private final String type;
  private final String baseUrl;
  private final Duration maxStaleness;
  private final boolean acceptsUnknown;
  private final int tokensKept;

  /** Verified tokens by their hashes, the oldest first. */
  private final Map<String, Token> tokens = new LinkedHashMap<>();

  private final UsedProofs proofs;

  /** An answer, and the documents that should be renewed for later requests. */
  record Decision<T>(T answer, List<Due> due) {}

  /** What tells whether a token is revoked. */
  private sealed interface Check {}

  /** The entry of a token in a status list. */
  private record Listed(String list, int index) implements Check {}

  /** The {@code iat} of a token without {@code status}, such as a stand-in's. */
  private record Unlisted(long issued) implements Check {}

  /** A token whose signature, issuer and audience are verified. */
  private record Token(Access access, PublishedKey key, long begins, Check check) {}

  Service(Verifier.Builder options) {
    issuer = new Issuer(options.issuer);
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
      if (token.begins > now + Proof.CLOCKS_APART_SECONDS) {
        throw new RefusalException(Reason.NOT_YET_VALID);
      }
      Optional<Proof> proof =
          checkBinding(token.access.claims(), request, hasProofScheme, hash, now);
      if (!token.access.scopes().containsAll(scopes)) {
        RefusalException refusal = new RefusalException(Reason.SCOPE);
        refusal.scope = String.join(" ", scopes);
        throw refusal;
      }
      Decision<Status> status = checkStatus(token.check, now, tried);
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
    return statusOf(checkOf(claims), now);
  }

  /** Does what {@link #status} does, and refuses a token as {@link #verify} would. */
  Decision<Status> requireValid(Map<String, ?> claims, long now, Collection<Due> tried)
      throws RefusalException {
    return checkStatus(checkOf(claims), now, tried);
  }

  private Check checkOf(Map<String, ?> claims) throws RefusalException {
    requireIssuer(claims);
    try {
      return readCheck(claims);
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

  /** A key that is no longer published ends its tokens. */
  private boolean isStillTrusted(Token token) {
    return token.key.equals(issuer.keys().ofTokens().get(token.key.id()));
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
      requireIssuer(claims);
      Issuer.Keys keys = issuer.keys();
      PublishedKey key = keys.ofTokens().get(signed.keyId());
      if (key == null) {
        throw new RefusalException(
            keys.areCurrent(now) ? Reason.KEY_UNKNOWN : Reason.UNAVAILABLE, Due.keys(issuer));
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
      return new Token(new Access(signed), key, begins, readCheck(claims));
    } catch (IllegalArgumentException e) {
      throw new RefusalException(Reason.MALFORMED);
    }
  }

  private void requireIssuer(Map<String, ?> claims) throws RefusalException {
    if (!issuer.url.equals(String.valueOf(claims.get("iss")))) {
      throw new RefusalException(Reason.ISSUER);
    }
  }

  /** A {@code status} that is malformed does not count as an absent one. */
  private Check readCheck(Map<String, ?> claims) {
    if (!claims.containsKey("status")) {
      return new Unlisted(Claims.seconds(claims.get("iat")));
    }
    Map<String, Object> reference =
        Json.object(Json.object(claims.get("status")).get("status_list"));
    String uri = Json.string(reference, "uri");
    int index = Claims.index(reference.get("idx"), StatusList.SIZE);
    if (!issuer.publishes(uri) || index < 0) {
      throw new IllegalArgumentException("the status is not in a list of the issuer");
    }
    return new Listed(uri, index);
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

  private Decision<Status> checkStatus(Check check, long now, Collection<Due> tried)
      throws RefusalException {
    Decision<Status> status = statusOf(check, now);
    return switch (status.answer.answer()) {
      case VALID -> status;
      case REVOKED -> throw new RefusalException(Reason.REVOKED);
      case UNKNOWN -> {
        Due list =
            status.due.stream().filter(due -> due.kind() == Due.Kind.LIST).findFirst().orElse(null);
        if (acceptsUnknown && (list == null || tried.contains(list))) {
          yield status;
        }
        RefusalException refusal = new RefusalException(Reason.UNKNOWN, list);
        refusal.since = status.answer.since().orElse(null);
        throw refusal;
      }
    };
  }

  /** Checks what depends on the age of documents. If the list is due, it is the first document. */
  private Decision<Status> statusOf(Check check, long now) throws RefusalException {
    Issuer.Revocations known = issuer.revocations();
    if (check instanceof Listed listed && known.wasReported(listed.list, listed.index)) {
      return new Decision<>(Status.REVOKED, List.of());
    }
    List<Due> due = new ArrayList<>();
    Issuer.Keys keys = issuer.keys();
    if (!keys.areCurrent(now)) {
      throw new RefusalException(Reason.UNAVAILABLE, Due.keys(issuer));
    }
    if (keys.areOld(now)) {
      due.add(Due.keys(issuer));
    }
    if (!(check instanceof Listed entry)) {
      return new Decision<>(unlistedStatus(((Unlisted) check).issued, now), due);
    }
    // After 410 a token gets 401, because clients replace it only then. The list is still requested
    // first: the region may have returned, and its new tokens name the same list.
    boolean isGone = issuer.isGone(entry.list, now);
    StatusList list = known.lists().get(entry.list);
    if (list == null || list.expires <= now) {
      throw new RefusalException(isGone ? Reason.STALE : Reason.UNAVAILABLE, Due.list(entry.list));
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
    if (isGone && !isKnown && !acceptsUnknown) {
      throw new RefusalException(Reason.STALE, Due.list(entry.list));
    }
    // The region may have a better list at any moment.
    boolean isPoor = !isKnown || list.asOf == null;
    if (!isGone && (list.isOld(now) || (isPoor && list.fetched != now))) {
      due.add(0, Due.list(entry.list));
    }
    if (isKnown) {
      return new Decision<>(Status.VALID, due);
    }
    Optional<Instant> time =
        since > 0 ? Optional.of(Instant.ofEpochSecond(since)) : Optional.empty();
    return new Decision<>(new Status(Status.Answer.UNKNOWN, time), due);
  }

  /** Returns the status of a token without {@code status}. The feed does not report it. */
  private Status unlistedStatus(long issued, long now) throws RefusalException {
    // An `iat` far ahead would keep the token fresh for as long.
    if (issued > now + Proof.CLOCKS_APART_SECONDS) {
      throw new RefusalException(Reason.NOT_YET_VALID);
    }
    long allowed = maxStaleness == null ? UNLISTED_STALENESS_SECONDS : maxStaleness.toSeconds();
    if (now - issued <= allowed) {
      return Status.VALID;
    }
    if (!acceptsUnknown) {
      throw new RefusalException(Reason.STALE);
    }
    return new Status(Status.Answer.UNKNOWN, Optional.of(Instant.ofEpochSecond(issued)));
  }
}
