package exequatur.spring.client;

import exequatur.sdk.client.ExequaturException;
import exequatur.sdk.client.LoginNeededException;
import exequatur.sdk.client.UnavailableException;
import java.time.Duration;
import java.util.Set;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.http.HttpHeaders;
import org.springframework.http.HttpStatus;
import org.springframework.security.oauth2.client.ClientAuthorizationRequiredException;
import org.springframework.security.oauth2.core.OAuth2AuthorizationException;
import org.springframework.security.oauth2.core.OAuth2ErrorCodes;
import org.springframework.web.server.ResponseStatusException;

/**
 * There is no regional token, so the service is not called.
 *
 * <p>Unless the application catches it, its caller gets 401 if a login is needed, 403 if the rules
 * keep this person out, 503 with {@code Retry-After} if no region can answer, and 500 for a wrong
 * configuration. The details are in the cause, usually an {@link ExequaturException}, and do not
 * reach the caller.
 */
public final class RegionalTokenException extends ResponseStatusException {
  private static final long serialVersionUID = 1L;
  private static final Log LOG = LogFactory.getLog(RegionalTokenException.class);
  private static final Duration USUAL_WAIT = Duration.ofSeconds(5);
  private static final String INVALID_TOKEN = "Bearer error=\"invalid_token\"";

  /** The refusals that depend on who asks, and so occur with a correct configuration too. */
  private static final Set<String> FORBIDDEN =
      Set.of(
          "subject_blocked",
          "scope_not_allowed",
          "condition_not_met",
          "service_not_allowed",
          "target_tenant",
          "target_for_residents",
          "target_region_closed",
          "border_not_allowed",
          "border_expired",
          "border_suspended",
          "border_of_service",
          "inbound_border_not_allowed");

  private final String headerName;
  private final String headerValue;

  private RegionalTokenException(
      HttpStatus status, String reason, Throwable cause, String headerName, String headerValue) {
    super(status, reason, cause);
    this.headerName = headerName;
    this.headerValue = headerValue;
  }

  /** The request has no global token. */
  static RegionalTokenException notLoggedIn() {
    return loginNeeded("Bearer", null);
  }

  /** Spring has no valid access token of the login, and has failed to refresh it. */
  static RegionalTokenException ofLogin(OAuth2AuthorizationException cause) {
    boolean hasEnded =
        cause instanceof ClientAuthorizationRequiredException
            || OAuth2ErrorCodes.INVALID_GRANT.equals(cause.getError().getErrorCode());
    if (hasEnded) {
      // With this cause, Spring would redirect in some applications and not in others.
      return notLoggedIn();
    }
    LOG.warn("The identity provider has not refreshed a login: " + cause.getError().getErrorCode());
    return unavailable(USUAL_WAIT, cause);
  }

  /** No provider of Spring has served a registration of the token exchange grant. */
  static RegionalTokenException notExchanged(String registrationId) {
    return misconfigured(
        registrationId,
        new IllegalStateException(
            "no provider has exchanged the token: set the `token-uri` of the "
                + "registration's provider to `/token` below a region's issuer, or declare "
                + "Spring's provider for token exchange as a bean"));
  }

  static RegionalTokenException of(String registrationId, Throwable cause) {
    if (cause instanceof LoginNeededException needed) {
      return loginNeeded(challenge(needed), cause);
    }
    if (cause instanceof UnavailableException unavailable) {
      LOG.warn(withoutToken(registrationId, cause));
      return unavailable(unavailable.retryAfter().orElse(USUAL_WAIT), cause);
    }
    String id = cause instanceof ExequaturException refusal ? refusal.id().orElse("") : "";
    if (id.equals("subject_token_revoked")) {
      return loginNeeded(INVALID_TOKEN, cause);
    }
    if (FORBIDDEN.contains(id)) {
      LOG.debug(withoutToken(registrationId, cause));
      return new RegionalTokenException(
          HttpStatus.FORBIDDEN, "Access is refused", cause, null, null);
    }
    return misconfigured(registrationId, cause);
  }

  private static RegionalTokenException loginNeeded(String challenge, Throwable cause) {
    return new RegionalTokenException(
        HttpStatus.UNAUTHORIZED,
        "A login is needed",
        cause,
        HttpHeaders.WWW_AUTHENTICATE,
        challenge);
  }

  private static RegionalTokenException unavailable(Duration wait, Throwable cause) {
    return new RegionalTokenException(
        HttpStatus.SERVICE_UNAVAILABLE,
        "No token can be issued now",
        cause,
        HttpHeaders.RETRY_AFTER,
        Long.toString(wait.toSeconds()));
  }

  private static RegionalTokenException misconfigured(String registrationId, Throwable cause) {
    // Spring MVC does not log an exception that has a status.
    LOG.error(withoutToken(registrationId, cause));
    return new RegionalTokenException(
        HttpStatus.INTERNAL_SERVER_ERROR, "No token was issued", cause, null, null);
  }

  private static String withoutToken(String registrationId, Throwable cause) {
    return "The registration `" + registrationId + "` has no token: " + cause;
  }

  /** Returns the challenge that tells the caller how to log in (RFC 9470 section 3). */
  private static String challenge(LoginNeededException needed) {
    if (!needed.error().orElse("").equals("insufficient_user_authentication")) {
      return INVALID_TOKEN;
    }
    return "Bearer error=\"insufficient_user_authentication\""
        + needed
            .acrValues()
            .filter(values -> values.matches("[ -~&&[^\"\\\\]]+"))
            .map(values -> ", acr_values=\"" + values + "\"")
            .orElse("")
        + needed.maxAge().map(age -> ", max_age=\"" + age.toSeconds() + "\"").orElse("");
  }

  @Override
  public HttpHeaders getHeaders() {
    HttpHeaders headers = new HttpHeaders();
    copyHeadersTo(headers);
    return headers;
  }

  void copyHeadersTo(HttpHeaders headers) {
    if (headerName != null) {
      headers.set(headerName, headerValue);
    }
  }
}
