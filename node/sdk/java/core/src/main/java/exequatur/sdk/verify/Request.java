package exequatur.sdk.verify;

import exequatur.sdk.internal.Jose;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The parts of an HTTP request that decide about it. It is immutable, and its {@code toString}
 * shows none of them.
 */
public final class Request {
  // RFC 3986 section 3.2, without a user.
  private static final String AUTHORITY = "[\\w.~%:\\[\\]-]*";
  private static final Pattern TARGET =
      Pattern.compile("(?i:https?://" + AUTHORITY + ")?(/[^?#]*)(?:\\?[^#]*)?");

  private final String method;
  private final String target;
  private final Function<String, List<String>> headers;
  private final byte[] certificate;

  private Request(
      String method, String target, Function<String, List<String>> headers, byte[] certificate) {
    this.method = Objects.requireNonNull(method, "method");
    this.target = Objects.requireNonNull(target, "target");
    this.headers = Objects.requireNonNull(headers, "headers");
    this.certificate = certificate;
  }

  /**
   * Describes a request.
   *
   * @param method such as {@code GET}
   * @param target the path as it was sent, not decoded, such as a servlet's {@code
   *     getRequestURI()}. Do not join a URL from {@code Host} or other headers, with which a sender
   *     could choose the path.
   * @param headers returns all values of a header whatever the case of its name is, or null
   */
  public static Request of(String method, String target, Function<String, List<String>> headers) {
    return new Request(method, target, headers, null);
  }

  /** Describes a token that did not arrive by HTTP. A token that is bound to a key is refused. */
  public static Request bearer(String token) {
    return of("", "", name -> name.equals("Authorization") ? List.of("Bearer " + token) : null);
  }

  /** Returns this request with the certificate of the client's TLS connection, in DER. */
  public Request withCertificate(byte[] der) {
    return new Request(method, target, headers, der.clone());
  }

  String method() {
    return method;
  }

  /**
   * Several headers with one name are joined (RFC 9110 section 5.3), and then are no valid token.
   */
  String header(String name) {
    List<String> values = headers.apply(name);
    return values == null ? "" : String.join(", ", values);
  }

  /** Returns the path by which the request is routed, or nothing if that is in doubt. */
  Optional<String> path() {
    Matcher parts = TARGET.matcher(target);
    boolean isSound = target.startsWith("/") || header("Host").matches(AUTHORITY);
    return isSound && parts.matches() ? Optional.of(parts.group(1)) : Optional.empty();
  }

  boolean hasCertificate(String thumbprint) {
    return certificate != null
        && certificate.length > 0
        && Jose.sha256(certificate).equals(thumbprint);
  }

  @Override
  public String toString() {
    return "Request[redacted]";
  }
}
