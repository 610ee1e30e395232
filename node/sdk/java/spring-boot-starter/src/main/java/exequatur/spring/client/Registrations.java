package exequatur.spring.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.springframework.security.oauth2.core.AuthorizationGrantType.CLIENT_CREDENTIALS;
import static org.springframework.security.oauth2.core.AuthorizationGrantType.TOKEN_EXCHANGE;

import com.nimbusds.jose.jwk.JWK;
import exequatur.sdk.client.Client;
import exequatur.sdk.client.Credentials;
import exequatur.sdk.client.Federation;
import exequatur.sdk.client.GlobalToken;
import exequatur.sdk.client.Service;
import exequatur.sdk.client.Token;
import exequatur.spring.client.ExequaturClientProperties.Region;
import exequatur.spring.client.ExequaturClientProperties.Registration;
import exequatur.spring.internal.SettingsException;
import java.io.IOException;
import java.text.ParseException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.core.io.Resource;
import org.springframework.security.core.Authentication;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClient;
import org.springframework.security.oauth2.client.registration.ClientRegistration;
import org.springframework.util.StringUtils;

/** Decides which of Spring's registrations belong to regions, and has the clients for them. */
final class Registrations {
  private static final String EXPORT_AGAIN =
      "Write the file of `exequatur.client.federation` with `exequatur config export`";

  /** What a registration says about the client in its provider's region. */
  private record Account(String region, String clientId, String secret) {
    @Override
    public String toString() {
      return clientId + " in " + region;
    }
  }

  /** A registration that belongs to a region. */
  record Regional(ClientRegistration registration, Client client, Service service) {
    boolean isForPerson() {
      return TOKEN_EXCHANGE.equals(registration.getAuthorizationGrantType());
    }

    /**
     * Returns a token, or fails with a {@link RegionalTokenException}.
     *
     * @param person null unless the registration {@link #isForPerson}
     */
    CompletableFuture<OAuth2AuthorizedClient> authorize(
        Authentication principal, GlobalToken person) {
      CompletableFuture<Token> token =
          isForPerson()
              ? client.tokenForAsync(service, person)
              : client.tokenForItselfAsync(service);
      return token.handle((issued, failure) -> {
        if (failure != null) {
          throw RegionalTokenException.of(
              registration.getRegistrationId(),
              failure instanceof CompletionException ? failure.getCause() : failure);
        }
        return new RegionalAuthorizedClient(registration, principal.getName(), client, issued);
      });
    }
  }

  final GlobalTokens globalTokens;
  private final ExequaturClientProperties properties;
  private final List<ExequaturClientCustomizer> customizers;
  private final Federation federation;
  private final JWK commonKey;
  private final Map<String, JWK> keys = new HashMap<>();
  private final Map<Account, Client> clients = new ConcurrentHashMap<>();

  Registrations(ExequaturClientProperties properties, List<ExequaturClientCustomizer> customizers) {
    if (properties.federation() == null) {
      throw new SettingsException(
          "`exequatur.client.federation` is not set",
          "Write the file with `exequatur config export`, and name it as in `file:federation.json`");
    }
    this.properties = properties;
    this.customizers = customizers;
    globalTokens = new GlobalTokens(properties.loginToken());
    federation =
        SettingsException.explain(
            () -> Federation.parse(read(properties.federation())), EXPORT_AGAIN);
    commonKey = properties.key() == null ? null : readKey(properties.key());
    properties.regions().forEach(this::addRegion);
  }

  private void addRegion(String name, Region region) {
    if (!federation.issuers().containsKey(name)) {
      throw new SettingsException(
          "`exequatur.client.regions` has `%s`, but the regions of the federation are %s"
              .formatted(name, federation.issuers().keySet()),
          "Correct the name, or export the federation's file again");
    }
    boolean hasSecret = StringUtils.hasText(region.clientSecret());
    if (region.key() != null ? hasSecret : (!hasSecret && commonKey == null)) {
      throw new SettingsException(
          "`exequatur.client.regions.%s` needs either `client-secret` or `key`".formatted(name),
          "Set one of them, and not both");
    }
    if (region.key() != null) {
      keys.put(name, readKey(region.key()));
    }
  }

  private static String read(Resource file) {
    try {
      return file.getContentAsString(UTF_8);
    } catch (IOException e) {
      throw new SettingsException(
          "Cannot read " + file.getDescription(),
          "Check that it exists, and begin its name with `file:` or `classpath:`",
          e);
    }
  }

  private static JWK readKey(Resource file) {
    try {
      return JWK.parse(read(file));
    } catch (ParseException ignored) {
      // The parser's message may quote the key.
      throw new SettingsException(
          file.getDescription() + " is not a JWK (RFC 7517)",
          "Name a file with one private JWK that has `alg` and `kid`");
    }
  }

  /** Returns whether an address is the issuer of a region. */
  boolean isIssuer(String uri) {
    return federation.issuers().containsValue(uri);
  }

  /** Returns whether an address is the issuer of global tokens. */
  boolean isIdentityProvider(String uri) {
    return federation.identityProviders().contains(uri);
  }

  /** Returns whether a request must fail if this registration, which may be null, has no token. */
  boolean needsToken(ClientRegistration registration) {
    return registration == null
        || TOKEN_EXCHANGE.equals(registration.getAuthorizationGrantType())
        || find(registration).isPresent();
  }

  /** Returns the client and the service of a registration, if it belongs to a region. */
  Optional<Regional> find(ClientRegistration registration) {
    Registration more =
        properties
            .registrations()
            .getOrDefault(registration.getRegistrationId(), Registration.DEFAULT);
    boolean isForPerson = TOKEN_EXCHANGE.equals(registration.getAuthorizationGrantType());
    boolean isForItself = CLIENT_CREDENTIALS.equals(registration.getAuthorizationGrantType());
    if (!more.enabled() || !(isForPerson || isForItself)) {
      return Optional.empty();
    }
    String tokenUri = registration.getProviderDetails().getTokenUri();
    return federation.issuers().entrySet().stream()
        .filter(region -> (region.getValue() + "/token").equals(tokenUri))
        .findFirst()
        .map(region -> regional(registration, more, region.getKey(), isForPerson));
  }

  private Regional regional(
      ClientRegistration registration, Registration more, String region, boolean isForPerson) {
    Set<String> scopes = Objects.requireNonNullElse(registration.getScopes(), Set.of());
    Service service =
        new Service(
            more.resource(),
            scopes.isEmpty() ? null : String.join(" ", scopes),
            isForPerson && more.inHomeRegion() ? null : region,
            more.purpose());
    Account account =
        new Account(region, registration.getClientId(), registration.getClientSecret());
    return new Regional(registration, clients.computeIfAbsent(account, this::newClient), service);
  }

  private Client newClient(Account account) {
    Client.Builder builder = Client.builder(federation);
    for (String region : federation.issuers().keySet()) {
      Credentials credentials = credentials(region, account);
      if (credentials != null) {
        builder.credentials(region, credentials);
      } else if (region.equals(account.region())) {
        throw new SettingsException(
            "The client `%s` has no credentials in `%s`".formatted(account.clientId(), region),
            "Set the registration's `client-secret`, or `exequatur.client.key`");
      }
    }
    customizers.forEach(customizer -> customizer.customize(builder));
    return SettingsException.explain(builder::build, EXPORT_AGAIN);
  }

  private Credentials credentials(String name, Account account) {
    // A registration's secret goes to its provider alone, or another region could use it there.
    boolean isProvider = name.equals(account.region());
    if (isProvider && StringUtils.hasText(account.secret())) {
      return Credentials.secret(account.clientId(), account.secret());
    }
    Region region = properties.regions().getOrDefault(name, new Region(null, null, null));
    String clientId =
        isProvider || region.clientId() == null ? account.clientId() : region.clientId();
    if (StringUtils.hasText(region.clientSecret())) {
      return Credentials.secret(clientId, region.clientSecret());
    }
    JWK key = keys.getOrDefault(name, commonKey);
    return key == null
        ? null
        : SettingsException.explain(
            () -> Credentials.key(clientId, key),
            "Correct the file of `exequatur.client.regions.%s.key`, or else of `exequatur.client.key`"
                .formatted(name));
  }

  /**
   * Builds the clients at the start, so that a mistake shows then, and no event loop builds one.
   *
   * @param all every registration of the application
   */
  void prepare(Iterable<?> all) {
    Set<String> unused = new TreeSet<>(properties.registrations().keySet());
    for (Object element : all) {
      if (element instanceof ClientRegistration registration) {
        Registration more = properties.registrations().get(registration.getRegistrationId());
        if (find(registration).isPresent() || (more != null && !more.enabled())) {
          unused.remove(registration.getRegistrationId());
        }
      }
    }
    if (!unused.isEmpty()) {
      throw new SettingsException(
          "`exequatur.client.registrations` has %s, but no such registration belongs to a region"
              .formatted(unused),
          "Give it the token exchange or client credentials grant, and a provider whose `token-uri` is `/token` below one of "
              + federation.issuers().values());
    }
  }
}
