package exequatur.sdk.client;

import java.util.Objects;

/**
 * A service for which tokens are needed. It is immutable, so it can be a constant.
 *
 * <pre>{@code
 * Service orders = Service.of("https://api.eu.example/orders").withScope("orders:read");
 * }</pre>
 *
 * @param resource the id of its {@code [[resource]]}, or null if the scope identifies it
 * @param scope the scopes, separated by spaces, or null for all that the region allows
 * @param region its region, or null if it belongs to each person's home region
 * @param purpose the purpose of tokens for people of other regions, or null if the client has one
 */
public record Service(String resource, String scope, String region, String purpose) {
  /** Returns the service with this resource id, in each person's home region. */
  public static Service of(String resource) {
    return new Service(Objects.requireNonNull(resource, "resource"), null, null, null);
  }

  /** Returns a copy whose tokens have these scopes, separated by spaces. */
  public Service withScope(String scope) {
    return new Service(resource, scope, region, purpose);
  }

  /** Returns a copy in this region. People of other regions reach it with border grants. */
  public Service inRegion(String region) {
    return new Service(resource, scope, region, purpose);
  }

  /** Returns a copy with the purpose of its border grants. */
  public Service withPurpose(String purpose) {
    return new Service(resource, scope, region, purpose);
  }
}
