package exequatur.sdk.client;

import exequatur.sdk.internal.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;

/** The file that {@code exequatur config export} writes: the regions, and whose home each is. */
public final class Federation {
  private final Map<String, String> issuers = new TreeMap<>();
  final Map<String, Object> homeRegions;

  private Federation(Map<String, Object> file) {
    for (String member : List.of("regions", "home_regions")) {
      if (!(file.get(member) instanceof Map)) {
        throw lacks(member);
      }
    }
    homeRegions = Json.object(file.get("home_regions"));
    Json.object(file.get("regions")).forEach((name, region) -> add(name, Json.object(region)));
  }

  private void add(String name, Map<String, Object> region) {
    if (!(region.get("issuer") instanceof String issuer)) {
      throw lacks("regions." + name + ".issuer");
    }
    issuers.put(name, issuer);
  }

  private static IllegalArgumentException lacks(String member) {
    return new IllegalArgumentException(
        "the federation's file has no valid `%s`: write the file with `exequatur config export`"
            .formatted(member));
  }

  /**
   * Reads the file.
   *
   * @throws IllegalArgumentException if it is another file
   */
  public static Federation read(Path file) throws IOException {
    return parse(Files.readString(file));
  }

  /**
   * Reads the file's content.
   *
   * @throws IllegalArgumentException if it is that of another file
   */
  public static Federation parse(String json) {
    return new Federation(Json.parseObject(json));
  }

  /** Returns the issuer of each region, by the region's name. */
  public Map<String, String> issuers() {
    return Collections.unmodifiableMap(issuers);
  }

  /** Returns the issuers of global tokens. */
  public Set<String> identityProviders() {
    return homeRegions.keySet();
  }
}
