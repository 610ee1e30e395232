package example;

import com.fasterxml.jackson.annotation.JsonProperty;
import java.util.Map;
import org.springframework.http.MediaType;
import org.springframework.util.MultiValueMap;
import org.springframework.web.client.RestClient;

/**
 * Calls a service outside a person's home region. The arguments are the issuers of the home region
 * and of the service's region, the client's id in both, a scope, and the service's URL.
 */
public class Border {
  private static final RestClient HTTP = RestClient.create();

  record Answer(@JsonProperty("access_token") String token) {}

  public static void main(String[] args) {
    String home = args[0];
    String abroad = args[1];
    String client = args[2];
    String scope = args[3];

    // The global token goes only to the home region.
    Map<String, String> exchange =
        Map.of(
            "grant_type",
            "urn:ietf:params:oauth:grant-type:token-exchange",
            "subject_token",
            System.getenv("GLOBAL_TOKEN"),
            "subject_token_type",
            "urn:ietf:params:oauth:token-type:access_token",
            "audience",
            abroad,
            "scope",
            scope);
    String grant = post(home, client, System.getenv("SECRET_AT_HOME"), exchange);

    // A grant is valid once. To repeat this request, get a new grant.
    Map<String, String> redemption =
        Map.of(
            "grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer",
            "assertion", grant,
            "scope", scope);
    String token = post(abroad, client, System.getenv("SECRET_ABROAD"), redemption);

    var call = HTTP.get().uri(args[4]).headers(headers -> headers.setBearerAuth(token));
    System.out.println(call.retrieve().body(String.class));
  }

  private static String post(
      String issuer, String client, String secret, Map<String, String> form) {
    return HTTP.post()
        .uri(issuer + "/token")
        .headers(headers -> headers.setBasicAuth(client, secret))
        .contentType(MediaType.APPLICATION_FORM_URLENCODED)
        .body(MultiValueMap.fromSingleValue(form))
        .retrieve()
        .requiredBody(Answer.class)
        .token();
  }
}
