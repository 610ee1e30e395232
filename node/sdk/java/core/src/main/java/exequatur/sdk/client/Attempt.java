package exequatur.sdk.client;

import exequatur.sdk.internal.Json;
import java.time.Instant;
import java.util.Map;

/**
 * The outcome of a request for a token of the home region.
 *
 * @param client the client's id in the home region
 * @param at when the attempt ended
 * @param served whether a token was issued; if not, no region was available
 */
public record Attempt(String client, Instant at, boolean served) {
  /** Returns the line that the report of a drill reads, with the time in seconds since 1970. */
  public String toJson() {
    return Json.write(Map.of("client", client, "at", at.toEpochMilli() / 1000.0, "served", served));
  }
}
