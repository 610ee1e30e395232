package exequatur.spring.service;

import exequatur.sdk.verify.Verifier;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.security.oauth2.core.OAuth2TokenValidator;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.jwt.ReactiveJwtDecoder;
import org.springframework.security.oauth2.server.resource.authentication.JwtAuthenticationConverter;
import org.springframework.security.oauth2.server.resource.authentication.ReactiveJwtAuthenticationConverter;
import org.springframework.security.oauth2.server.resource.authentication.ReactiveJwtGrantedAuthoritiesConverterAdapter;

/**
 * Both kinds of decoder, whatever kind the application is. Boot 4.2 declares each that is missing,
 * and a server for gRPC or RSocket would use that one, which knows no revocations.
 */
@Configuration(proxyBeanMethods = false)
class DecoderConfiguration {
  @Bean
  @ConditionalOnMissingBean(JwtDecoder.class)
  JwtDecoder exequaturJwtDecoder(
      Verifier verifier, ObjectProvider<OAuth2TokenValidator<Jwt>> validators) {
    return new ExequaturJwtDecoder(verifier, validators.orderedStream().toList());
  }

  @Bean
  @ConditionalOnMissingBean
  @Conditional(JwtSettings.HasDefaultAuthorities.class)
  JwtAuthenticationConverter exequaturJwtAuthenticationConverter(Environment environment) {
    JwtAuthenticationConverter converter = new JwtAuthenticationConverter();
    converter.setJwtGrantedAuthoritiesConverter(new ScopesAndRolesConverter());
    converter.setPrincipalClaimName(JwtSettings.read(environment).principalClaim());
    return converter;
  }

  @Bean
  @Lazy(false)
  InitializingBean exequaturDecoderCheck(DecoderGuard guard, ListableBeanFactory beans) {
    return () -> guard.checkBeans(beans, JwtDecoder.class, "exequaturJwtDecoder");
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = "reactor.core.publisher.Mono")
  static class Reactive {
    @Bean
    @ConditionalOnMissingBean(ReactiveJwtDecoder.class)
    ReactiveJwtDecoder exequaturReactiveJwtDecoder(
        Verifier verifier, ObjectProvider<OAuth2TokenValidator<Jwt>> validators) {
      return new ExequaturReactiveJwtDecoder(verifier, validators.orderedStream().toList());
    }

    @Bean
    @ConditionalOnMissingBean
    @Conditional(JwtSettings.HasDefaultAuthorities.class)
    ReactiveJwtAuthenticationConverter exequaturReactiveJwtAuthenticationConverter(
        Environment environment) {
      ReactiveJwtAuthenticationConverter converter = new ReactiveJwtAuthenticationConverter();
      converter.setJwtGrantedAuthoritiesConverter(
          new ReactiveJwtGrantedAuthoritiesConverterAdapter(new ScopesAndRolesConverter()));
      converter.setPrincipalClaimName(JwtSettings.read(environment).principalClaim());
      return converter;
    }

    @Bean
    @Lazy(false)
    InitializingBean exequaturReactiveDecoderCheck(DecoderGuard guard, ListableBeanFactory beans) {
      return () -> guard.checkBeans(beans, ReactiveJwtDecoder.class, "exequaturReactiveJwtDecoder");
    }
  }
}
