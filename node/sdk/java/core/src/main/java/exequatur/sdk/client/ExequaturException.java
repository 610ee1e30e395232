package exequatur.sdk.client;

import java.util.Optional;

/**
 * There is no token. The message says why, and contains neither a token nor a secret.
 *
 * <p>With the {@link #id() id} {@code subject_blocked}, the person is blocked, and a new login does
 * not help. Other exceptions of exactly this class mean that the rules do not allow the token, or
 * that the configuration is wrong.
 */
public sealed class ExequaturException extends RuntimeException
    permits LoginNeededException, UnavailableException {
  private static final long serialVersionUID = 1L;

  private final String error;
  private final String id;

  ExequaturException(String message) {
    this(message, null, null);
  }

  ExequaturException(String message, String error, String id) {
    // There is never a cause: that of an HTTP client could contain the request, with its token.
    super(message, null);
    this.error = error;
    this.id = id;
  }

  /** Returns the region's OAuth error code (RFC 6749 section 5.2), if a region has refused. */
  public final Optional<String> error() {
    return Optional.ofNullable(error);
  }

  /** Returns the region's exact reason, which {@code exequatur help ID} explains. */
  public final Optional<String> id() {
    return Optional.ofNullable(id);
  }

  final boolean is(String reason) {
    return reason.equals(id);
  }
}
