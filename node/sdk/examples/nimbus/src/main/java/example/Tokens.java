package example;

import com.nimbusds.jose.JOSEObjectType;
import com.nimbusds.jose.jwk.source.JWKSourceBuilder;
import com.nimbusds.jose.proc.BadJOSEException;
import com.nimbusds.jose.proc.DefaultJOSEObjectTypeVerifier;
import com.nimbusds.jose.proc.JWSAlgorithmFamilyJWSKeySelector;
import com.nimbusds.jose.proc.SecurityContext;
import com.nimbusds.jwt.JWTClaimsSet;
import com.nimbusds.jwt.proc.DefaultJWTClaimsVerifier;
import com.nimbusds.jwt.proc.DefaultJWTProcessor;
import com.nimbusds.oauth2.sdk.Scope;
import com.nimbusds.oauth2.sdk.TokenIntrospectionRequest;
import com.nimbusds.oauth2.sdk.TokenIntrospectionResponse;
import com.nimbusds.oauth2.sdk.TokenRequest;
import com.nimbusds.oauth2.sdk.TokenResponse;
import com.nimbusds.oauth2.sdk.WellKnownPathComposeStrategy;
import com.nimbusds.oauth2.sdk.as.AuthorizationServerConfigurationRequest;
import com.nimbusds.oauth2.sdk.as.AuthorizationServerMetadata;
import com.nimbusds.oauth2.sdk.auth.ClientSecretBasic;
import com.nimbusds.oauth2.sdk.auth.Secret;
import com.nimbusds.oauth2.sdk.id.Audience;
import com.nimbusds.oauth2.sdk.id.ClientID;
import com.nimbusds.oauth2.sdk.id.Issuer;
import com.nimbusds.oauth2.sdk.token.BearerAccessToken;
import com.nimbusds.oauth2.sdk.token.TokenTypeURI;
import com.nimbusds.oauth2.sdk.tokenexchange.TokenExchangeGrant;
import java.net.URI;
import java.util.Collections;
import java.util.Scanner;
import java.util.Set;

/**
 * Uses a region with only Nimbus. The arguments are its issuer, a client's id and a resource's id.
 * Each line of the input is {@code exchange}, {@code verify} or {@code introspect}, and a token.
 */
public class Tokens {
  private final AuthorizationServerMetadata region;
  private final ClientSecretBasic client;
  private final String resource;
  private final DefaultJWTProcessor<SecurityContext> verifier = new DefaultJWTProcessor<>();

  Tokens(String issuer, ClientSecretBasic client, String resource) throws Exception {
    this.region = metadata(new Issuer(issuer));
    this.client = client;
    this.resource = resource;
    var keys = JWKSourceBuilder.<SecurityContext>create(region.getJWKSetURI().toURL()).build();
    verifier.setJWSKeySelector(JWSAlgorithmFamilyJWSKeySelector.fromJWKSource(keys));
    // By default, Nimbus refuses this type, and checks neither the issuer nor the audience.
    verifier.setJWSTypeVerifier(new DefaultJOSEObjectTypeVerifier<>(new JOSEObjectType("at+jwt")));
    verifier.setJWTClaimsSetVerifier(
        new DefaultJWTClaimsVerifier<>(
            Collections.singleton(resource),
            new JWTClaimsSet.Builder().issuer(issuer).build(),
            Set.of("sub", "exp"),
            Set.of("cnf"))); // This program checks no proof, so it refuses bound tokens.
  }

  /** {@code AuthorizationServerMetadata.resolve} asks the wrong URL if the issuer has a path. */
  private static AuthorizationServerMetadata metadata(Issuer issuer) throws Exception {
    var request =
        new AuthorizationServerConfigurationRequest(issuer, WellKnownPathComposeStrategy.INFIX);
    var answer = request.toHTTPRequest().send();
    answer.ensureStatusCode(200);
    var metadata = AuthorizationServerMetadata.parse(answer.getBodyAsJSONObject());
    if (!metadata.getIssuer().equals(issuer)) {
      throw new IllegalStateException(
          "the metadata is that of " + metadata.getIssuer() + ", not of " + issuer);
    }
    return metadata;
  }

  public static void main(String[] args) throws Exception {
    var secret = new Secret(System.getenv("EXEQUATUR_CLIENT_SECRET"));
    var tokens = new Tokens(args[0], new ClientSecretBasic(new ClientID(args[1]), secret), args[2]);
    for (var input = new Scanner(System.in); input.hasNext(); ) {
      System.out.println(
          switch (input.next()) {
            case "exchange" -> tokens.exchange(input.next());
            case "verify" -> tokens.verify(input.next());
            case "introspect" -> tokens.introspect(input.next());
            default ->
                throw new IllegalArgumentException("expected exchange, verify or introspect");
          });
    }
  }

  String exchange(String globalToken) throws Exception {
    var grant =
        new TokenExchangeGrant(new BearerAccessToken(globalToken), TokenTypeURI.ACCESS_TOKEN);
    var request =
        new TokenRequest.Builder(region.getTokenEndpointURI(), client, grant)
            .resource(URI.create(resource))
            .scope(new Scope("orders:read"))
            .build();
    var answer = TokenResponse.parse(request.toHTTPRequest().send());
    return answer.indicatesSuccess()
        ? answer.toSuccessResponse().getTokens().getAccessToken().getValue()
        : "refused: " + answer.toErrorResponse().getErrorObject().getCode();
  }

  String verify(String token) throws Exception {
    try {
      return "accepted: " + verifier.process(token, null).getSubject();
    } catch (BadJOSEException refusal) {
      return "refused: " + refusal.getMessage();
    }
  }

  String introspect(String token) throws Exception {
    var request =
        new TokenIntrospectionRequest(
            region.getIntrospectionEndpointURI(), client, new BearerAccessToken(token));
    var answer = TokenIntrospectionResponse.parse(request.toHTTPRequest().send());
    if (!answer.indicatesSuccess()) {
      return "unknown: " + answer.toErrorResponse().getErrorObject().getHTTPStatusCode();
    }
    var claims = answer.toSuccessResponse();
    // The region answers for every resource that names this client.
    boolean isValid =
        claims.isActive()
            && claims.getAudience().contains(new Audience(resource))
            && !claims.getParameters().containsKey("cnf");
    return isValid ? "accepted: " + claims.getSubject() : "refused";
  }
}
