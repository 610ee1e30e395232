package exequatur.spring.client;

import jakarta.servlet.ServletRequest;
import java.util.Map;
import java.util.Optional;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.web.context.request.RequestAttributes;
import org.springframework.web.context.request.RequestContextHolder;

/**
 * The tokens that were fetched for a servlet request, so that a 401 can drop them. Gateway for MVC
 * reports no 401, and the filter function for {@code WebClient} reports only the user's name.
 */
final class RequestTokens {
  /** The attribute with the last token. That of a registration ends with a dot and its id. */
  static final String LAST = "exequatur.spring.client.token";

  private final ServletRequest request;

  private RequestTokens(Object request) {
    this.request = (ServletRequest) request;
  }

  /** Returns those of the request that Spring's attributes name, or else of this thread's. */
  static Optional<RequestTokens> of(Map<String, Object> attributes) {
    // An application without servlets lacks the class.
    Object request = attributes.get("jakarta.servlet.http.HttpServletRequest");
    RequestAttributes current = RequestContextHolder.getRequestAttributes();
    if (request == null && current != null) {
      request = current.resolveReference(RequestAttributes.REFERENCE_REQUEST);
    }
    return request == null ? Optional.empty() : Optional.of(new RequestTokens(request));
  }

  void add(OAuth2AuthorizedClient token) {
    try {
      request.setAttribute(LAST, token);
      request.setAttribute(LAST + "." + token.getClientRegistration().getRegistrationId(), token);
    } catch (IllegalStateException ignored) {
      // A task has outlived the request that started it.
    }
  }

  /** Returns the last token of a registration, if it is this principal's. */
  Optional<OAuth2AuthorizedClient> find(String registrationId, String principalName) {
    try {
      return request.getAttribute(LAST + "." + registrationId)
                  instanceof OAuth2AuthorizedClient token
              && token.getPrincipalName().equals(principalName)
          ? Optional.of(token)
          : Optional.empty();
    } catch (IllegalStateException e) {
      return Optional.empty();
    }
  }
}
