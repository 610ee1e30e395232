package exequatur.spring.service;

import exequatur.sdk.verify.Request;
import jakarta.servlet.http.HttpServletRequest;
import java.security.cert.X509Certificate;
import java.util.Collections;

/** Keeps the servlet API out of the decoder's signatures, which Spring reads in any application. */
final class ServletRequests {
  private ServletRequests() {}

  /** Describes the request in which Spring has found a token. */
  static Request describe(String token, HttpServletRequest request) {
    X509Certificate[] chain =
        (X509Certificate[]) request.getAttribute("jakarta.servlet.request.X509Certificate");
    return Jwts.request(
        token,
        request.getMethod(),
        request.getRequestURI(),
        name -> Collections.list(request.getHeaders(name)),
        chain);
  }
}
