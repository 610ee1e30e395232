package exequatur.sdk.internal;

import com.nimbusds.jose.util.JSONObjectUtils;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.text.ParseException;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Reads and writes JSON with Nimbus.
 *
 * <p>A token must mean the same to every library, so this class also refuses what Nimbus lets pass:
 * an array of pairs or {@code null} in place of an object, and text that is not Unicode (RFC 7493
 * section 2.1).
 *
 * <p>Values are unmodifiable {@code Map} and {@code List}, {@code String}, {@code Boolean}, {@code
 * Long} for whole numbers that fit, {@code Double} for other numbers, and {@code null}.
 */
public final class Json {
  private static final int DEPTH_MAX = 128;

  private Json() {}

  /**
   * Reads an object from UTF-8.
   *
   * @throws IllegalArgumentException for anything else; the message does not quote the input
   */
  public static Map<String, Object> parseObject(byte[] bytes) {
    try {
      return parseObject(
          StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString());
    } catch (CharacterCodingException e) {
      throw new IllegalArgumentException("the text is not UTF-8", e);
    }
  }

  /**
   * Reads an object.
   *
   * @throws IllegalArgumentException for anything else; the message does not quote the input
   */
  public static Map<String, Object> parseObject(String text) {
    if (!text.stripLeading().startsWith("{")) {
      throw malformed();
    }
    try {
      return object(checkedCopy(JSONObjectUtils.parse(text), 0));
    } catch (ParseException e) {
      // It is no cause, because some versions quote the input.
      throw malformed();
    }
  }

  /** Writes an object. */
  public static String write(Map<String, ?> object) {
    return JSONObjectUtils.toJSONString(object);
  }

  /** Returns a value that was read if it is an object, or else an empty one. */
  @SuppressWarnings("unchecked") // The names of members are always strings.
  public static Map<String, Object> object(Object value) {
    return value instanceof Map ? (Map<String, Object>) value : Map.of();
  }

  /** Returns a member if it is a string, or else null. */
  public static String string(Map<String, ?> object, String name) {
    return object.get(name) instanceof String value ? value : null;
  }

  /** The copy is unmodifiable, because all requests with one token share its claims. */
  private static Object checkedCopy(Object value, int depth) {
    if (depth >= DEPTH_MAX) {
      throw malformed();
    }
    if (value instanceof Map<?, ?> members) {
      Map<Object, Object> copy = new LinkedHashMap<>();
      members.forEach(
          (name, member) -> copy.put(checkedCopy(name, depth), checkedCopy(member, depth + 1)));
      return Collections.unmodifiableMap(copy);
    }
    if (value instanceof List<?> elements) {
      return elements.stream().map(element -> checkedCopy(element, depth + 1)).toList();
    }
    if (value instanceof String text && !StandardCharsets.UTF_8.newEncoder().canEncode(text)) {
      throw malformed();
    }
    return value;
  }

  private static IllegalArgumentException malformed() {
    return new IllegalArgumentException("the text is not a JSON object");
  }
}
