package exequatur.sdk.client;

import exequatur.sdk.internal.Json;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/** The unverified claims of a global token, read as a region reads them. */
final class Claims {
  /** Stands for a claim that is not there, which differs from one whose value is null. */
  private static final Object ABSENT = new Object();

  private final Map<String, ?> members;

  Claims(Map<String, ?> members) {
    this.members = members;
  }

  /** Returns a claim as text. Frameworks turn some claims into other types, such as URL. */
  String text(String name) {
    return String.valueOf(members.get(name));
  }

  /**
   * Returns the values of the claim that names the home region, or nothing if it is absent. A claim
   * that cannot be read is not absent, and has no values.
   */
  Optional<List<String>> homeValues(String pointer) {
    Object found = at(pointer);
    if (found == ABSENT) {
      return isReadable(pointer) ? Optional.empty() : Optional.of(List.of());
    }
    List<Object> values = new ArrayList<>();
    if (found instanceof Map<?, ?> map && map.values().stream().allMatch(Map.class::isInstance)) {
      values.addAll(map.keySet());
    } else if (found instanceof List<?> list) {
      values.addAll(list);
    } else {
      values.add(found);
    }
    boolean areTexts = values.stream().allMatch(String.class::isInstance);
    return Optional.of(areTexts ? values.stream().map(String.class::cast).toList() : List.of());
  }

  private boolean isReadable(String pointer) {
    for (int end = pointer.indexOf('/', 1); end > 0; end = pointer.indexOf('/', end + 1)) {
      Object parent = at(pointer.substring(0, end));
      if (parent != ABSENT && parent != null && !(parent instanceof Map)) {
        return false;
      }
    }
    // The provider keeps such a claim elsewhere (OpenID Connect Core section 5.6.2; Entra's
    // `hasgroups`).
    String name = pointer.split("/", -1)[1];
    boolean hasGroups = String.valueOf(at("/hasgroups")).equals("true");
    return at("/_claim_names/" + name) == ABSENT && !(name.equals("groups") && hasGroups);
  }

  /** Returns whether the claims meet a condition of the federation's file. */
  boolean meet(Object rule) {
    Map<String, Object> condition = Json.object(rule);
    if (condition.get("any") instanceof List<?> conditions) {
      return conditions.stream().anyMatch(this::meet);
    }
    if (condition.get("all") instanceof List<?> conditions) {
      return conditions.stream().allMatch(this::meet);
    }
    if (condition.containsKey("not")) {
      return !meet(condition.get("not"));
    }
    if (condition.get("at") instanceof String pointer) {
      Object value = at(pointer);
      if (condition.get("one_of") instanceof List<?> texts) {
        return texts.contains(written(value));
      }
      if (condition.get("starts_with") instanceof String start) {
        return value instanceof String text && text.startsWith(start);
      }
      if (condition.get("ends_with") instanceof String end) {
        return value instanceof String text && text.endsWith(end);
      }
      if (condition.get("same_as") instanceof String other) {
        return isSame(value, at(other), condition);
      }
      if (condition.size() == 1) {
        return value != ABSENT;
      }
    }
    throw new ExequaturException(
        "the global token is not sent, because `home_regions` has an unknown rule: "
            + "update the library");
  }

  private static boolean isSame(Object value, Object other, Map<String, Object> condition) {
    if (condition.get("ending") instanceof String end) {
      return other instanceof String stem && (stem + end).equals(value);
    }
    if (condition.get("beginning") instanceof String start) {
      return value instanceof String text
          && other instanceof String rest
          && text.startsWith(start)
          && lowerAscii(text.substring(start.length())).equals(lowerAscii(rest));
    }
    return value != ABSENT && Objects.equals(value, other);
  }

  /**
   * Ignores case as a region does. With {@link String#toLowerCase}, a name with the Kelvin sign
   * would equal a service's with {@code k}.
   */
  private static String lowerAscii(String text) {
    char[] letters = text.toCharArray();
    for (int i = 0; i < letters.length; i++) {
      if (letters[i] >= 'A' && letters[i] <= 'Z') {
        letters[i] = Character.toLowerCase(letters[i]);
      }
    }
    return new String(letters);
  }

  /** Returns a Boolean or a number as a region's configuration writes it. */
  private static Object written(Object value) {
    if (value instanceof Number number) {
      return new BigDecimal(number.toString()).stripTrailingZeros().toPlainString();
    }
    return value instanceof Boolean ? value.toString() : value;
  }

  /** Returns the value at a JSON Pointer (RFC 6901), or {@link #ABSENT}. */
  private Object at(String pointer) {
    Object found = members;
    String[] steps = pointer.split("/", -1);
    for (int i = 1; i < steps.length; i++) {
      String name = steps[i].replace("~1", "/").replace("~0", "~");
      found = found instanceof Map<?, ?> map && map.containsKey(name) ? map.get(name) : ABSENT;
    }
    return found;
  }
}
