package exequatur.spring.client;

import exequatur.sdk.client.Client;

/**
 * A bean that sets options for which there is no property, such as the HTTP client or an observer.
 * Do not set a proof key: Spring sends every token as a bearer token.
 */
@FunctionalInterface
public interface ExequaturClientCustomizer {
  /** Changes a client before it is built. There is one client for each set of credentials. */
  void customize(Client.Builder builder);
}
