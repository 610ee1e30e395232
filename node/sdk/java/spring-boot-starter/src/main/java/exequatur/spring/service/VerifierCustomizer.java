package exequatur.spring.service;

import exequatur.sdk.verify.Verifier;

/**
 * A bean that changes the verifier's options after the properties, such as its HTTP client, or the
 * transport in a test.
 */
@FunctionalInterface
public interface VerifierCustomizer {
  /** Changes the options. */
  void customize(Verifier.Builder builder);
}
