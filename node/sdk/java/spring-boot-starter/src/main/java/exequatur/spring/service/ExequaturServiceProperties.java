package exequatur.spring.service;

import java.time.Duration;
import java.time.temporal.ChronoUnit;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.convert.DurationUnit;

/**
 * The optional settings of a service.
 *
 * @param homeKeysOnly Whether to accept only the keys of the region itself, and so no token of a
 *     stand-in. The service is then unavailable in a failover.
 * @param feed Client that follows the region's feed of revocations.
 * @param maxStaleness Time for which revocations may be unknown. Defaults to twice the 'ttl' of the
 *     region's status lists and 30 seconds, and to 150 seconds for a stand-in's token.
 * @param acceptUnknown Whether to accept tokens also after the maximum staleness.
 * @param typ Type of the tokens: 'JWT' if the region's resource says so.
 * @param baseUrl Address of the service's root in proofs of possession (DPoP). Defaults to the host
 *     of the audience.
 * @param maxWait Time for which one request waits for the region's documents.
 * @param customDecoder Whether the application checks revocations in a JWT decoder of its own.
 *     Without it, such a bean stops the start, and tokens that a decoder inside a filter chain has
 *     accepted are verified again.
 */
@ConfigurationProperties("exequatur")
public record ExequaturServiceProperties(
    @DefaultValue("false") boolean homeKeysOnly,
    Feed feed,
    @DurationUnit(ChronoUnit.SECONDS) Duration maxStaleness,
    @DefaultValue("false") boolean acceptUnknown,
    @DefaultValue("at+jwt") String typ,
    String baseUrl,
    @DefaultValue("2s") @DurationUnit(ChronoUnit.SECONDS) Duration maxWait,
    @DefaultValue("false") boolean customDecoder) {

  /**
   * The client that follows the feed.
   *
   * @param clientId Id of a client that 'introspect_as' of the resource names. With it, the service
   *     learns of a revocation within milliseconds.
   * @param clientSecret Secret of that client.
   */
  public record Feed(String clientId, String clientSecret) {
    @Override
    public String toString() {
      return "Feed[clientId=" + clientId + "]";
    }
  }
}
