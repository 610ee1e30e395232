package exequatur.spring.client;

import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.core.io.Resource;

/**
 * The properties {@code exequatur.client.*}. They apply to each client registration of the token
 * exchange or client credentials grant whose provider is a region.
 *
 * @param federation the file that {@code exequatur config export} writes; required
 * @param key a private JWK with {@code alg} and {@code kid}, for each region in which the client
 *     has no other credentials ({@code private_key_jwt})
 * @param loginToken which token of an {@code oauth2Login} is the global token
 * @param regions the credentials in regions other than a registration's provider, by name
 * @param registrations what Spring's registrations have no property for, by registration id
 */
@ConfigurationProperties(prefix = "exequatur.client", ignoreUnknownFields = false)
public record ExequaturClientProperties(
    Resource federation,
    Resource key,
    @DefaultValue("access-token") LoginToken loginToken,
    @DefaultValue Map<String, Region> regions,
    @DefaultValue Map<String, Registration> registrations) {

  /** The tokens of a login. */
  public enum LoginToken {
    ACCESS_TOKEN,
    ID_TOKEN
  }

  /**
   * The client's credentials in one region.
   *
   * @param clientId by default that of the registration
   * @param clientSecret its secret in this region
   * @param key a private JWK, instead of the secret
   */
  public record Region(String clientId, String clientSecret, Resource key) {
    @Override
    public String toString() {
      return "Region[" + clientId + "]";
    }
  }

  /**
   * The service of one registration.
   *
   * @param enabled false leaves the registration to Spring's own providers
   * @param resource the service's resource id; without it, the region infers it from the scopes
   * @param purpose for people of other regions, if the client has several purposes
   * @param inHomeRegion whether each region has this service, so that the token comes from the
   *     person's home region and not from the registration's provider
   */
  public record Registration(
      @DefaultValue("true") boolean enabled,
      String resource,
      String purpose,
      boolean inHomeRegion) {
    static final Registration DEFAULT = new Registration(true, null, null, false);
  }
}
