package exequatur.spring.client;

import exequatur.spring.internal.SettingsException;
import java.util.Map;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanPostProcessor;

/**
 * Turns the {@code issuer-uri} of a provider that is a region into its {@code token-uri}.
 *
 * <p>Otherwise Boot fetches the region's metadata at the start, and the application cannot start
 * while the region is down.
 */
record WithoutDiscovery(ObjectProvider<Registrations> registrations) implements BeanPostProcessor {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    // The class is in different packages in Boot 3.5 and 4.
    String type = bean.getClass().getName();
    if (type.startsWith("org.springframework.boot.")
        && type.endsWith(".OAuth2ClientProperties")
        && new BeanWrapperImpl(bean).getPropertyValue("provider") instanceof Map<?, ?> providers) {
      providers.forEach((id, provider) -> rewrite(id, new BeanWrapperImpl(provider)));
    }
    return bean;
  }

  /** With a slash too many, a region's registrations would be left to Spring. */
  private void checkSlashes(String property, Object value, String path) {
    if (value instanceof String uri) {
      String issuer = uri.replaceFirst("/*" + path + "/*$", "");
      if (!uri.equals(issuer)
          && !uri.equals(issuer + path)
          && registrations.getObject().isIssuer(issuer)) {
        throw new SettingsException(
            "`%s` is `%s`, which has a slash too many".formatted(property, uri),
            "Write `" + issuer + path + "`");
      }
    }
  }

  private void rewrite(Object id, BeanWrapper provider) {
    String prefix = "spring.security.oauth2.client.provider." + id;
    checkSlashes(prefix + ".issuer-uri", provider.getPropertyValue("issuerUri"), "");
    checkSlashes(prefix + ".token-uri", provider.getPropertyValue("tokenUri"), "/token");
    if (provider.getPropertyValue("issuerUri") instanceof String issuer
        && registrations.getObject().isIssuer(issuer)) {
      provider.setPropertyValue("issuerUri", null);
      if (provider.getPropertyValue("tokenUri") == null) {
        provider.setPropertyValue("tokenUri", issuer + "/token");
      }
    }
  }
}
