package exequatur.spring.service;

import exequatur.sdk.verify.Verifier;
import exequatur.spring.internal.SettingsException;
import java.util.List;
import java.util.Optional;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.util.StringUtils;

/**
 * Verifies the tokens of the region that {@code
 * spring.security.oauth2.resourceserver.jwt.issuer-uri} names, for the service that {@code
 * audiences} names.
 *
 * <p>It replaces Boot's JWT decoder, and declares no filter chain: Boot's default chain and the
 * application's own use that decoder alike. {@code exequatur.service.enabled=false} switches it
 * off.
 */
// Boot's classes are named by strings, because each line has them in another package.
@AutoConfiguration(
    beforeName = {
      "org.springframework.boot.autoconfigure.security.oauth2.resource.servlet.OAuth2ResourceServerAutoConfiguration",
      "org.springframework.boot.autoconfigure.security.oauth2.resource.reactive.ReactiveOAuth2ResourceServerAutoConfiguration",
      "org.springframework.boot.security.oauth2.server.resource.autoconfigure.OAuth2ResourceServerAutoConfiguration",
      "org.springframework.boot.security.oauth2.server.resource.autoconfigure.servlet.OAuth2ResourceServerAutoConfiguration",
      "org.springframework.boot.security.oauth2.server.resource.autoconfigure.reactive.ReactiveOAuth2ResourceServerAutoConfiguration"
    })
@Conditional(JwtSettings.IsService.class)
@ConditionalOnProperty(name = "exequatur.service.enabled", matchIfMissing = true)
@EnableConfigurationProperties(ExequaturServiceProperties.class)
@Import({DecoderConfiguration.class, ServletConfiguration.class, ReactiveConfiguration.class})
public final class ExequaturServiceAutoConfiguration {
  /** The order that Boot gives to Spring Security's filter. */
  static final int SECURITY_ORDER = -100;

  private static final Log LOG = LogFactory.getLog(ExequaturServiceAutoConfiguration.class);

  ExequaturServiceAutoConfiguration() {}

  @Bean
  @Lazy(false) // A missing audience stops the start, also with lazy initialisation.
  @ConditionalOnMissingBean
  Verifier exequaturVerifier(
      Environment environment,
      ExequaturServiceProperties properties,
      ObjectProvider<VerifierCustomizer> customizers) {
    JwtSettings settings = JwtSettings.read(environment);
    Verifier.Builder builder =
        SettingsException.explain(
            () -> Verifier.builder(settings.issuer(), settings.audience()),
            "Correct `"
                + JwtSettings.PREFIX
                + ".issuer-uri`. If it is not an Exequatur region, set `exequatur.service.enabled=false`");
    SettingsException.explain(() -> builder.typ(properties.typ()), "Correct `exequatur.typ`");
    SettingsException.explain(
        () -> builder.maxWait(properties.maxWait()), "Correct `exequatur.max-wait`");
    builder.acceptUnknown(properties.acceptUnknown());
    builder.homeKeysOnly(properties.homeKeysOnly());
    ExequaturServiceProperties.Feed feed = properties.feed();
    if (feed != null) {
      if (!StringUtils.hasText(feed.clientId()) || !StringUtils.hasText(feed.clientSecret())) {
        throw new SettingsException(
            "`exequatur.feed` lacks `client-id` or `client-secret`", "Set both, or neither");
      }
      builder.feed(feed.clientId(), feed.clientSecret());
    }
    Optional.ofNullable(properties.baseUrl()).ifPresent(builder::baseUrl);
    if (properties.maxStaleness() != null) {
      SettingsException.explain(
          () -> builder.maxStaleness(properties.maxStaleness()),
          "Correct `exequatur.max-staleness`");
    }
    List<String> unused =
        JwtSettings.present(environment, "jwk-set-uri", "jws-algorithms", "public-key-location");
    if (!unused.isEmpty()) {
      LOG.warn(
          "The starter takes keys and algorithms from the region's metadata, and ignores "
              + unused);
    }
    customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
    return builder.build();
  }

  @Bean
  DecoderGuard exequaturDecoderGuard(
      Environment environment, ExequaturServiceProperties properties) {
    return new DecoderGuard(JwtSettings.read(environment).issuer(), properties.customDecoder());
  }
}
