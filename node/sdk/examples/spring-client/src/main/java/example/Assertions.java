package example;

import com.nimbusds.jose.jwk.JWK;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.text.ParseException;
import java.util.List;
import org.springframework.core.convert.converter.Converter;
import org.springframework.core.env.Environment;
import org.springframework.security.oauth2.client.endpoint.NimbusJwtClientAuthenticationParametersConverter;
import org.springframework.security.oauth2.client.endpoint.OAuth2ClientCredentialsGrantRequest;
import org.springframework.stereotype.Component;
import org.springframework.util.MultiValueMap;

/**
 * Signs the assertions of registrations with {@code private_key_jwt}. {@code assertion.key} is the
 * file of a private JWK, and {@code assertion.audience.REGISTRATION} the region's issuer.
 */
@Component
class Assertions
    implements Converter<OAuth2ClientCredentialsGrantRequest, MultiValueMap<String, String>> {
  private final NimbusJwtClientAuthenticationParametersConverter<
          OAuth2ClientCredentialsGrantRequest>
      signer;

  Assertions(Environment settings) throws IOException, ParseException {
    String file = settings.getProperty("assertion.key");
    JWK key = file == null ? null : JWK.parse(Files.readString(Path.of(file)));
    signer = new NimbusJwtClientAuthenticationParametersConverter<>(registration -> key);
    signer.setJwtClientAssertionCustomizer(assertion -> {
      var registration = assertion.getAuthorizationGrantRequest().getClientRegistration();
      String issuer =
          settings.getProperty("assertion.audience." + registration.getRegistrationId());
      // Spring's default is the token endpoint, which a region refuses by default.
      if (issuer != null) {
        assertion.getClaims().audience(List.of(issuer));
      }
    });
  }

  @Override
  public MultiValueMap<String, String> convert(OAuth2ClientCredentialsGrantRequest request) {
    return signer.convert(request);
  }
}
