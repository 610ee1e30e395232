package exequatur.spring.client;

import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.web.filter.OncePerRequestFilter;

/**
 * Drops the token of a request that Spring Cloud Gateway for MVC answers with 401. Its filter
 * {@code TokenRelay} does not look at the service's answer, and cannot be replaced.
 *
 * <p>No test of this module covers it. The trials of Spring Cloud Gateway in {@code make interop}
 * do.
 */
final class RefusedTokenFilter extends OncePerRequestFilter {
  @Override
  protected void doFilterInternal(
      HttpServletRequest request, HttpServletResponse response, FilterChain chain)
      throws ServletException, IOException {
    chain.doFilter(
        request,
        new HttpServletResponseWrapper(response) {
          @Override
          public void setStatus(int status) {
            if (status == SC_UNAUTHORIZED
                && request.getAttribute(RequestTokens.LAST)
                    instanceof OAuth2AuthorizedClient authorized) {
              RegionalAuthorizedClient.refused(authorized);
            }
            super.setStatus(status);
          }
        });
  }
}
