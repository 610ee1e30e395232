package exequatur.sdk.verify;

import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/**
 * A request must not be served. {@link #status()} and {@link #headers()} are the HTTP answer.
 *
 * <p>The message contains nothing of the token. There is no stack trace, because anybody can cause
 * a refusal.
 */
public final class RefusalException extends Exception {
  private static final long serialVersionUID = 1L;
  private static final String RETRY_AFTER_SECONDS = "5";
  private static final String PROOF_ALGORITHMS =
      "ES256 ES384 ES512 EdDSA PS256 PS384 PS512 RS256 RS384 RS512";

  private final Reason reason;

  /** A document that could change the answer, or null. */
  final transient Due due;

  boolean hasProofScheme;
  String scope;
  Instant since;

  RefusalException(Reason reason) {
    this(reason, reason.description, null);
  }

  RefusalException(Reason reason, Due due) {
    this(reason, reason.description, due);
  }

  private RefusalException(Reason reason, String description, Due due) {
    super(description, null, true, false);
    this.reason = reason;
    this.due = due;
  }

  static RefusalException invalidProof(String detail) {
    return new RefusalException(
        Reason.PROOF_INVALID, Reason.PROOF_INVALID.description + ": " + detail, null);
  }

  /** Returns the check that has failed. */
  public Reason reason() {
    return reason;
  }

  /** Returns 401, 403 or 503. */
  public int status() {
    return reason.status;
  }

  /** Returns, for {@link Reason#UNKNOWN}, the time before which no revocation is missing. */
  public Optional<Instant> since() {
    return Optional.ofNullable(since);
  }

  /** Returns {@code Retry-After} for the status 503, or else {@code WWW-Authenticate}. */
  public Map<String, String> headers() {
    if (reason.status == 503) {
      return Map.of("Retry-After", RETRY_AFTER_SECONDS);
    }
    List<String> parameters = new ArrayList<>();
    if (reason.error != null) {
      parameters.add("error=\"" + reason.error + '"');
      parameters.add("error_description=\"" + getMessage() + '"');
    }
    if (scope != null) {
      parameters.add("scope=\"" + scope + '"');
    }
    boolean asksForProof = hasProofScheme || "invalid_dpop_proof".equals(reason.error);
    if (asksForProof) {
      parameters.add("algs=\"" + PROOF_ALGORITHMS + '"');
    }
    String challenge = (asksForProof ? "DPoP " : "Bearer ") + String.join(", ", parameters);
    return Map.of("WWW-Authenticate", challenge.strip());
  }
}
