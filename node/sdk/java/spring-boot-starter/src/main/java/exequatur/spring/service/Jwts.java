package exequatur.spring.service;

import exequatur.sdk.verify.Access;
import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Request;
import java.security.cert.CertificateEncodingException;
import java.security.cert.X509Certificate;
import java.time.DateTimeException;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import org.springframework.security.oauth2.core.DelegatingOAuth2TokenValidator;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.core.OAuth2TokenValidatorResult;
import org.springframework.security.oauth2.jwt.BadJwtException;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtException;
import org.springframework.security.oauth2.jwt.JwtValidationException;

/** Translates between Spring Security and the verifier, for servlets and for WebFlux. */
final class Jwts {
  /** The attribute of a request that has the token which the verifier has accepted. */
  static final String CHECKED = Jwts.class.getName() + ".checked";

  private final OAuth2TokenValidator<Jwt> validator;

  /**
   * Boot's own decoder applies the application's validators, so adding the starter must not drop
   * them.
   */
  Jwts(List<OAuth2TokenValidator<Jwt>> validators) {
    // The verifier has done that bean's checks. It would block, and refuse bound tokens.
    validator =
        new DelegatingOAuth2TokenValidator<>(
            validators.stream().filter(other -> !(other instanceof RevocationValidator)).toList());
  }

  /**
   * Describes the request in which Spring has found a token.
   *
   * <p>Spring may have taken the token from anywhere. It counts as a bearer token, for which the
   * verifier refuses a binding to a key, unless the request sends this very token with the scheme
   * {@code DPoP}.
   */
  static Request request(
      String token,
      String method,
      String path,
      Function<String, List<String>> headers,
      X509Certificate[] chain) {
    List<String> sent = headers.apply("Authorization");
    boolean hasProofScheme =
        sent != null && sent.size() == 1 && sent.get(0).equalsIgnoreCase("DPoP " + token);
    List<String> authorization = List.of((hasProofScheme ? "DPoP " : "Bearer ") + token);
    Request request =
        Request.of(
            method,
            path,
            name -> name.equals("Authorization") ? authorization : headers.apply(name));
    try {
      return chain == null || chain.length == 0
          ? request
          : request.withCertificate(chain[0].getEncoded());
    } catch (CertificateEncodingException e) {
      throw new BadJwtException("the client's certificate cannot be encoded", e);
    }
  }

  static JwtException exception(RefusalException refusal) {
    return refusal.status() == 503
        ? new RegionUnavailableException(refusal)
        : new BadJwtException(refusal.getMessage(), refusal);
  }

  /** Returns a verified token with the types of claims that Spring's own decoder gives. */
  Jwt accept(String token, Access access) {
    Map<String, Object> claims = new LinkedHashMap<>(access.claims());
    claims.values().removeIf(Objects::isNull);
    claims.computeIfPresent(
        "aud", (name, value) -> value instanceof String ? List.of(value) : value);
    Jwt jwt;
    try {
      for (String time : List.of("iat", "nbf", "exp")) {
        claims.computeIfPresent(
            time, (name, value) -> Instant.ofEpochSecond(((Number) value).longValue()));
      }
      jwt = new Jwt(token, (Instant) claims.get("iat"), access.expires(), access.header(), claims);
    } catch (IllegalArgumentException | DateTimeException e) {
      throw new BadJwtException("the times of the token are not plausible");
    }
    OAuth2TokenValidatorResult result = validator.validate(jwt);
    if (result.hasErrors()) {
      String description = result.getErrors().iterator().next().getDescription();
      throw new JwtValidationException(
          Objects.requireNonNullElse(description, "a validator of the service refuses the token"),
          result.getErrors());
    }
    return jwt;
  }
}
