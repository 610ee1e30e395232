package exequatur.sdk.verify;

import exequatur.sdk.internal.Json;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;

/** What a valid token says. It is immutable, and its {@code toString} shows no claim. */
public final class Access {
  private final Map<String, Object> header;
  private final Map<String, Object> claims;
  private final Set<String> scopes;
  private final List<String> roles;
  private final Instant expires;
  private final Instant since;

  /** Throws IllegalArgumentException if a claim is missing or malformed. */
  Access(Jws token) {
    header = token.header();
    claims = token.claims();
    if (subject() == null || client() == null) {
      throw new IllegalArgumentException("`sub` or `client_id` is not a string");
    }
    scopes =
        claims.get("scope") instanceof String scope
            ? Arrays.stream(scope.split(" ", -1))
                .filter(name -> !name.isEmpty())
                .collect(Collectors.toUnmodifiableSet())
            : Set.of();
    roles = Claims.strings(claims.get("roles"));
    expires = Instant.ofEpochSecond(Claims.seconds(claims.get("exp")));
    since = null;
  }

  Access(Access access, Instant since) {
    header = access.header;
    claims = access.claims;
    scopes = access.scopes;
    roles = access.roles;
    expires = access.expires;
    this.since = since;
  }

  /** Returns {@code sub}. It stays the same when a stand-in issues the token. */
  public String subject() {
    return Json.string(claims, "sub");
  }

  /** Returns {@code client_id}. */
  public String client() {
    return Json.string(claims, "client_id");
  }

  /** Returns the words of {@code scope}. */
  public Set<String> scopes() {
    return scopes;
  }

  /** Returns the strings of {@code roles}. */
  public List<String> roles() {
    return roles;
  }

  /** Returns {@code exp}. */
  public Instant expires() {
    return expires;
  }

  /**
   * Returns the time since which revocations are not known, if only {@link
   * Verifier.Builder#acceptUnknown} lets the token pass. It is 1970 if none were ever known.
   */
  public Optional<Instant> since() {
    return Optional.ofNullable(since);
  }

  /**
   * Returns all claims. Values are maps, lists, strings, booleans, {@code Long}, {@code Double} or
   * null.
   */
  public Map<String, Object> claims() {
    return claims;
  }

  /** Returns the token's JOSE header, with values as in {@link #claims()}. */
  public Map<String, Object> header() {
    return header;
  }

  @Override
  public String toString() {
    return "Access[redacted]";
  }
}
