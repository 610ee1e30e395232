package bench;

import static java.nio.charset.StandardCharsets.US_ASCII;

import com.nimbusds.jose.JWSObject;
import com.nimbusds.jose.util.JSONObjectUtils;
import exequatur.sdk.verify.Verifier;
import exequatur.spring.service.ExequaturJwtDecoder;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.List;
import java.util.Map;
import org.springframework.boot.SpringBootVersion;
import org.springframework.mock.web.MockHttpServletRequest;
import org.springframework.security.oauth2.jwt.JwtAudienceValidator;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.oauth2.jwt.JwtException;
import org.springframework.security.oauth2.jwt.JwtIssuerValidator;
import org.springframework.security.oauth2.jwt.JwtTypeValidator;
import org.springframework.security.oauth2.jwt.JwtValidators;
import org.springframework.security.oauth2.jwt.NimbusJwtDecoder;
import org.springframework.web.context.request.RequestAttributes;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/**
 * Times the starter's decoder and Spring's for the program in {@code ../go}, which has the method.
 *
 * <p>The arguments are the issuer and the audience. The first line of output is a JSON object of
 * versions. Each line of input is {@code ours} or {@code theirs}, and tokens, separated by spaces.
 * The answer is the nanoseconds for all these tokens, or {@code refused} and a reason.
 */
public final class Decoders {
  private Decoders() {}

  public static void main(String[] arguments) throws IOException {
    String issuer = arguments[0];
    String audience = arguments[1];
    // These are the starter's defaults.
    try (Verifier verifier = Verifier.builder(issuer, audience).build()) {
      Map<String, JwtDecoder> decoders =
          Map.of(
              "ours",
              new ExequaturJwtDecoder(verifier, List.of()),
              "theirs",
              springDecoder(issuer, audience));
      System.out.println(JSONObjectUtils.toJSONString(versions()));
      var input = new BufferedReader(new InputStreamReader(System.in, US_ASCII));
      for (String line = input.readLine(); line != null; line = input.readLine()) {
        List<String> words = List.of(line.split(" "));
        try {
          System.out.println(time(decoders.get(words.get(0)), words.subList(1, words.size())));
        } catch (JwtException e) {
          System.out.println("refused " + e.toString().replace('\n', ' '));
        }
      }
    }
  }

  private static JwtDecoder springDecoder(String issuer, String audience) {
    // Nimbus's own check of the type knows only "JWT".
    NimbusJwtDecoder decoder =
        NimbusJwtDecoder.withIssuerLocation(issuer).validateType(false).build();
    decoder.setJwtValidator(
        JwtValidators.createDefaultWithValidators(
            List.of(
                new JwtIssuerValidator(issuer),
                new JwtAudienceValidator(audience),
                new JwtTypeValidator("at+jwt"))));
    return decoder;
  }

  private static long time(JwtDecoder decoder, List<String> tokens) {
    // The starter's decoder has less to do outside a request, which no service would see.
    List<RequestAttributes> requests = tokens.stream().map(Decoders::request).toList();
    long start = System.nanoTime();
    for (int i = 0; i < tokens.size(); i++) {
      RequestContextHolder.setRequestAttributes(requests.get(i));
      if (decoder.decode(tokens.get(i)).getSubject() == null) {
        throw new JwtException("the result has no subject");
      }
    }
    return System.nanoTime() - start;
  }

  private static RequestAttributes request(String token) {
    var request = new MockHttpServletRequest("GET", "/orders");
    request.addHeader("Authorization", "Bearer " + token);
    return new ServletRequestAttributes(request);
  }

  private static Map<String, String> versions() {
    return Map.of(
        "java", System.getProperty("java.vm.name") + " " + Runtime.version(),
        "spring_boot", SpringBootVersion.getVersion(),
        "spring_security", NimbusJwtDecoder.class.getPackage().getImplementationVersion(),
        "nimbus", JWSObject.class.getPackage().getImplementationVersion());
  }
}
