package exequatur.spring.client;

import java.util.Map;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanPostProcessor;

/**
 * Turns the {@code issuer-uri} of a provider that is a region into its {@code token-uri}.
 *
 * <p>Otherwise Boot fetches the region's metadata at the start, and the application cannot start
 * during the very outage that a stand-in is for.
 */
record WithoutDiscovery(ObjectProvider<Registrations> registrations) implements BeanPostProcessor {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    // The class is in different packages in Boot 3.5 and 4.
    String type = bean.getClass().getName();
    if (type.startsWith("org.springframework.boot.")
        && type.endsWith(".OAuth2ClientProperties")
        && new BeanWrapperImpl(bean).getPropertyValue("provider") instanceof Map<?, ?> providers) {
      providers.values().forEach(provider -> rewrite(new BeanWrapperImpl(provider)));
    }
    return bean;
  }

  private void rewrite(BeanWrapper provider) {
    if (provider.getPropertyValue("issuerUri") instanceof String issuer
        && registrations.getObject().isIssuer(issuer)) {
      provider.setPropertyValue("issuerUri", null);
      if (provider.getPropertyValue("tokenUri") == null) {
        provider.setPropertyValue("tokenUri", issuer + "/token");
      }
    }
  }
}
