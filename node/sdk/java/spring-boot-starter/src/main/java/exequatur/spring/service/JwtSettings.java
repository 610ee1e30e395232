package exequatur.spring.service;

import exequatur.spring.internal.SettingsException;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.util.StringUtils;

/**
 * Boot's properties of a resource server. They are bound here, because Boot's class for them has
 * another package in each line.
 */
record JwtSettings(String issuerUri, List<String> audiences, String principalClaimName) {
  static final String PREFIX = "spring.security.oauth2.resourceserver.jwt";

  static JwtSettings read(Environment environment) {
    return Binder.get(environment).bindOrCreate(PREFIX, JwtSettings.class);
  }

  /** Returns those of Boot's properties that are set. */
  static List<String> present(Environment environment, String... names) {
    Binder binder = Binder.get(environment);
    return Stream.of(names)
        .map(name -> PREFIX + "." + name)
        .filter(name -> binder.bind(name, Bindable.listOf(String.class)).isBound())
        .toList();
  }

  /** Without an issuer, Boot would verify signatures and nothing else. */
  String issuer() {
    if (!StringUtils.hasText(issuerUri)) {
      throw new SettingsException(
          "`" + PREFIX + ".issuer-uri` is not set, so revocations would not be checked",
          "Set it to the region's issuer. If the tokens are not those of an Exequatur region, set `exequatur.service.enabled=false`");
    }
    return issuerUri;
  }

  /** Without an audience, a service would accept the tokens of the region's other services. */
  String audience() {
    List<String> named =
        audiences == null ? List.of() : audiences.stream().filter(StringUtils::hasText).toList();
    if (named.size() != 1) {
      throw new SettingsException(
          "`" + PREFIX + ".audiences` is " + named + ", but must name one audience",
          "Set it to the `id` of this service's `[[resource]]`. If `issuer-uri` is not an Exequatur region, set `exequatur.service.enabled=false`");
    }
    return named.get(0);
  }

  String principalClaim() {
    return Objects.requireNonNullElse(principalClaimName, "sub");
  }

  /** Matches if any property shows that the application verifies tokens. */
  static final class IsService implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      Environment environment = context.getEnvironment();
      return !present(environment, "issuer-uri", "jwk-set-uri", "public-key-location", "audiences")
              .isEmpty()
          || Binder.get(environment).bind("exequatur.home-keys-only", Boolean.class).isBound();
    }
  }

  /** Matches unless the application has told Boot how to make authorities. */
  static final class HasDefaultAuthorities implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      return present(
              context.getEnvironment(),
              "authority-prefix",
              "authorities-claim-name",
              "authorities-claim-delimiter",
              "authorities-claim-expressions")
          .isEmpty();
    }
  }
}
