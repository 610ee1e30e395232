package exequatur.spring.service;

import exequatur.sdk.verify.RefusalException;
import exequatur.sdk.verify.Verifier;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Optional;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.Ordered;
import org.springframework.core.env.Environment;

/** The beans of a servlet application. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
class ServletConfiguration {
  @Bean
  RevocationValidator exequaturRevocationValidator(Verifier verifier, Environment environment) {
    return new RevocationValidator(verifier, JwtSettings.read(environment).audience());
  }

  @Bean
  UnavailableFilter exequaturUnavailableFilter(Environment environment) {
    return new UnavailableFilter(securityOrder(environment) - 1);
  }

  @Bean
  GuardFilter exequaturGuardFilter(DecoderGuard guard, Verifier verifier, Environment environment) {
    return new GuardFilter(guard, verifier, securityOrder(environment) + 1);
  }

  private static int securityOrder(Environment environment) {
    return environment.getProperty(
        "spring.security.filter.order",
        Integer.class,
        ExequaturServiceAutoConfiguration.SECURITY_ORDER);
  }

  private static void refuse(HttpServletResponse answer, RefusalException refusal) {
    // `sendError` would dispatch to the error page, for which Spring Security answers 401.
    answer.setStatus(refusal.status());
    refusal.headers().forEach(answer::setHeader);
  }

  /**
   * Answers 503. It surrounds Spring Security's filter, and so serves every chain that the
   * application declares.
   */
  record UnavailableFilter(int order) implements Filter, Ordered {
    @Override
    public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
        throws IOException, ServletException {
      try {
        chain.doFilter(request, response);
      } catch (RuntimeException | ServletException e) {
        Optional<RefusalException> refusal = RegionUnavailableException.find(e);
        if (refusal.isEmpty()
            || response.isCommitted()
            || !(response instanceof HttpServletResponse answer)) {
          throw e;
        }
        refuse(answer, refusal.get());
      }
    }

    @Override
    public int getOrder() {
      return order;
    }
  }

  /** Follows Spring Security's filter, and verifies what another decoder has let in. */
  record GuardFilter(DecoderGuard guard, Verifier verifier, int order) implements Filter, Ordered {
    @Override
    public void doFilter(ServletRequest request, ServletResponse response, FilterChain chain)
        throws IOException, ServletException {
      if (request instanceof HttpServletRequest http
          && response instanceof HttpServletResponse answer) {
        Optional<String> token =
            guard.unchecked(http.getUserPrincipal(), http.getAttribute(Jwts.CHECKED));
        if (token.isPresent()) {
          try {
            verifier.verify(ServletRequests.describe(token.get(), http));
          } catch (RefusalException refusal) {
            refuse(answer, refusal);
            return;
          }
          // A proof counts once, also if the request is dispatched again.
          http.setAttribute(Jwts.CHECKED, token.get());
        }
      }
      chain.doFilter(request, response);
    }

    @Override
    public int getOrder() {
      return order;
    }
  }
}
