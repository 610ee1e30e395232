package exequatur.spring.client;

import exequatur.spring.internal.SettingsException;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnNotWebApplication;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.gateway.filter.factory.TokenRelayGatewayFilterFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.security.oauth2.client.AuthorizedClientServiceOAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientService;
import org.springframework.security.oauth2.client.ReactiveOAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.registration.ClientRegistrationRepository;
import org.springframework.security.oauth2.client.registration.ReactiveClientRegistrationRepository;
import org.springframework.security.oauth2.client.web.client.OAuth2ClientHttpRequestInterceptor;
import org.springframework.security.oauth2.client.web.reactive.function.client.ServerOAuth2AuthorizedClientExchangeFilterFunction;
import org.springframework.security.oauth2.client.web.reactive.function.client.ServletOAuth2AuthorizedClientExchangeFilterFunction;
import org.springframework.web.server.WebExceptionHandler;
import reactor.core.publisher.Mono;

/**
 * Lets the regions serve an application's client registrations, if any property {@code
 * exequatur.client.*} is set.
 *
 * <p>Each manager of authorized clients is wrapped, because a provider bean is not enough. A
 * manager that the application or Gateway declares ignores such beans. Spring's own manager asks
 * its provider for client credentials first, and stores every token under the user's name.
 */
@AutoConfiguration
@ConditionalOnClass(OAuth2AuthorizedClientManager.class)
@Conditional(ExequaturClientAutoConfiguration.OnAnyProperty.class)
@EnableConfigurationProperties(ExequaturClientProperties.class)
public final class ExequaturClientAutoConfiguration {
  private static final String ISSUER_URI = "spring.security.oauth2.resourceserver.jwt.issuer-uri";
  private static final String WEB_CLIENT =
      "org.springframework.web.reactive.function.client.WebClient";

  ExequaturClientAutoConfiguration() {}

  @Bean
  Registrations exequaturRegistrations(
      ExequaturClientProperties properties,
      ObjectProvider<ExequaturClientCustomizer> customizers,
      Environment environment) {
    var registrations = new Registrations(properties, customizers.orderedStream().toList());
    Binder binder = Binder.get(environment);
    String issuer = binder.bind(ISSUER_URI, String.class).orElse("");
    if (registrations.isIdentityProvider(issuer)
        && binder.bind("exequatur.service.enabled", Boolean.class).orElse(true)) {
      throw new SettingsException(
          ("`%s` is the identity provider `%s`, but the starter would verify its "
                  + "tokens as those of a region")
              .formatted(ISSUER_URI, issuer),
          "Set `exequatur.service.enabled=false`");
    }
    return registrations;
  }

  @Bean
  static BeanPostProcessor exequaturWithoutDiscovery(ObjectProvider<Registrations> registrations) {
    return new WithoutDiscovery(registrations);
  }

  @Bean
  ExequaturOAuth2AuthorizedClientProvider exequaturAuthorizedClientProvider(
      Registrations registrations,
      ObjectProvider<ClientRegistrationRepository> repository,
      ObjectProvider<OAuth2AuthorizedClientManager> manager) {
    return new ExequaturOAuth2AuthorizedClientProvider(registrations, repository, manager);
  }

  @Bean
  SmartInitializingSingleton exequaturRegistrationCheck(
      Registrations registrations, ObjectProvider<ClientRegistrationRepository> repository) {
    return () -> prepare(registrations, repository.getIfAvailable());
  }

  private static void prepare(Registrations registrations, Object repository) {
    // A repository in a database cannot be listed.
    if (repository instanceof Iterable<?> all) {
      registrations.prepare(all);
    }
  }

  @Bean
  static BeanPostProcessor exequaturManagers(
      ObjectProvider<ExequaturOAuth2AuthorizedClientProvider> provider) {
    return new Replacing<>(
        OAuth2AuthorizedClientManager.class,
        spring -> request -> provider.getObject().authorize(request, spring));
  }

  /** Spring Security declares a manager only in web applications. */
  @Bean
  @ConditionalOnMissingBean
  @ConditionalOnNotWebApplication
  OAuth2AuthorizedClientManager exequaturAuthorizedClientManager(
      ClientRegistrationRepository repository, OAuth2AuthorizedClientService service) {
    return new AuthorizedClientServiceOAuth2AuthorizedClientManager(repository, service);
  }

  @Bean
  @ConditionalOnMissingBean
  OAuth2ClientHttpRequestInterceptor exequaturInterceptor(
      ObjectProvider<OAuth2AuthorizedClientManager> manager,
      ExequaturOAuth2AuthorizedClientProvider provider) {
    var interceptor =
        new OAuth2ClientHttpRequestInterceptor(request -> manager.getObject().authorize(request));
    interceptor.setAuthorizationFailureHandler(provider);
    return interceptor;
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @ConditionalOnClass(name = WEB_CLIENT)
  static class ServletWebClient {
    @Bean
    @ConditionalOnMissingBean
    ServletOAuth2AuthorizedClientExchangeFilterFunction exequaturServletFilterFunction(
        ObjectProvider<OAuth2AuthorizedClientManager> manager,
        ExequaturOAuth2AuthorizedClientProvider provider) {
      var function =
          new ServletOAuth2AuthorizedClientExchangeFilterFunction(
              request -> manager.getObject().authorize(request));
      function.setAuthorizationFailureHandler(provider);
      return function;
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
  @ConditionalOnClass(
      name = "org.springframework.cloud.gateway.server.mvc.filter.TokenRelayFilterFunctions")
  static class ServletGateway {
    @Bean
    RefusedTokenFilter exequaturRefusedTokenFilter() {
      return new RefusedTokenFilter();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(name = WEB_CLIENT)
  static class Reactive {
    @Bean
    ExequaturReactiveOAuth2AuthorizedClientProvider exequaturReactiveAuthorizedClientProvider(
        Registrations registrations,
        ObjectProvider<ReactiveClientRegistrationRepository> repository,
        ObjectProvider<ReactiveOAuth2AuthorizedClientManager> manager) {
      return new ExequaturReactiveOAuth2AuthorizedClientProvider(
          registrations, repository, manager);
    }

    @Bean
    SmartInitializingSingleton exequaturReactiveRegistrationCheck(
        Registrations registrations,
        ObjectProvider<ReactiveClientRegistrationRepository> repository) {
      return () -> prepare(registrations, repository.getIfAvailable());
    }

    @Bean
    static BeanPostProcessor exequaturReactiveManagers(
        ObjectProvider<ExequaturReactiveOAuth2AuthorizedClientProvider> provider) {
      return new Replacing<>(
          ReactiveOAuth2AuthorizedClientManager.class,
          spring -> request -> provider.getObject().authorize(request, spring));
    }

    @Bean
    @ConditionalOnMissingBean
    ServerOAuth2AuthorizedClientExchangeFilterFunction exequaturFilterFunction(
        ObjectProvider<ReactiveOAuth2AuthorizedClientManager> manager,
        ExequaturReactiveOAuth2AuthorizedClientProvider provider) {
      var function =
          new ServerOAuth2AuthorizedClientExchangeFilterFunction(
              request -> manager.getObject().authorize(request));
      function.setAuthorizationFailureHandler(provider);
      return function;
    }

    /** Boot's error page, whose order is -1, has an exception's status but not its headers. */
    @Bean
    @Order(-2)
    WebExceptionHandler exequaturErrorHeaders() {
      return (exchange, failure) -> {
        if (failure instanceof RegionalTokenException e && !exchange.getResponse().isCommitted()) {
          e.copyHeadersTo(exchange.getResponse().getHeaders());
        }
        return Mono.error(failure);
      };
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnClass(value = TokenRelayGatewayFilterFactory.class, name = WEB_CLIENT)
  static class ReactiveGateway {
    private ReactiveGateway() {}

    @Bean
    static BeanPostProcessor exequaturTokenRelay(
        ObjectProvider<ReactiveOAuth2AuthorizedClientManager> manager,
        ObjectProvider<ExequaturReactiveOAuth2AuthorizedClientProvider> provider) {
      return new Replacing<>(
          TokenRelayGatewayFilterFactory.class,
          original -> new StrictTokenRelay(original, manager, provider.getObject()));
    }
  }

  /** With a condition on {@code federation} alone, a misspelt name would turn everything off. */
  static final class OnAnyProperty implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      return Binder.get(context.getEnvironment())
          .bind("exequatur.client", Bindable.mapOf(String.class, String.class))
          .isBound();
    }
  }
}
