package exequatur.sdk.internal;

import com.nimbusds.jose.util.JSONObjectUtils;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HexFormat;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Reads JSON strictly (RFC 8259, RFC 7493 section 2).
 *
 * <p>What Nimbus's parser accepts depends on its version, and the application chooses that version.
 * Some accept comments and names without quotes, and quote the input in their errors. A token must
 * mean the same to every library, so this reader refuses such texts.
 *
 * <p>Values are unmodifiable {@code Map} and {@code List}, {@code String}, {@code Boolean}, {@code
 * Long} for whole numbers that fit, {@code Double} for other numbers, and {@code null}. Of several
 * members with one name the last counts (RFC 7515 section 4).
 */
public final class Json {
  private static final int DEPTH_MAX = 128;

  private final String text;
  private int position;

  private Json(String text) {
    this.text = text;
  }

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
    Json reader = new Json(text);
    reader.expect('{');
    Map<String, Object> object = reader.readObject(1);
    reader.skipSpace();
    if (reader.position != text.length()) {
      throw reader.malformed();
    }
    return object;
  }

  /** Writes an object. */
  public static String write(Map<String, ?> object) {
    return JSONObjectUtils.toJSONString(object);
  }

  /** Returns a value of this reader if it is an object, or else an empty one. */
  @SuppressWarnings("unchecked") // The names of members are always strings.
  public static Map<String, Object> object(Object value) {
    return value instanceof Map ? (Map<String, Object>) value : Map.of();
  }

  /** Returns a member if it is a string, or else null. */
  public static String string(Map<String, ?> object, String name) {
    return object.get(name) instanceof String value ? value : null;
  }

  private Object readValue(int depth) {
    if (depth >= DEPTH_MAX) {
      throw malformed();
    } else if (accept('"')) {
      return readString();
    } else if (accept('{')) {
      return readObject(depth + 1);
    } else if (accept('[')) {
      return readArray(depth + 1);
    } else if (take("true")) {
      return true;
    } else if (take("false")) {
      return false;
    }
    return take("null") ? null : readNumber();
  }

  private Map<String, Object> readObject(int depth) {
    Map<String, Object> members = new LinkedHashMap<>();
    if (!accept('}')) {
      do {
        expect('"');
        String name = readString();
        expect(':');
        members.put(name, readValue(depth));
      } while (accept(','));
      expect('}');
    }
    return Collections.unmodifiableMap(members);
  }

  private List<Object> readArray(int depth) {
    List<Object> elements = new ArrayList<>();
    if (!accept(']')) {
      do {
        elements.add(readValue(depth));
      } while (accept(','));
      expect(']');
    }
    return Collections.unmodifiableList(elements);
  }

  private String readString() {
    StringBuilder value = new StringBuilder();
    boolean needsLowSurrogate = false;
    for (char c = next(); c != '"'; c = next()) {
      if (c < ' ') {
        throw malformed();
      }
      char unit = c == '\\' ? readEscape() : c;
      if (Character.isLowSurrogate(unit) != needsLowSurrogate) {
        throw malformed();
      }
      needsLowSurrogate = Character.isHighSurrogate(unit);
      value.append(unit);
    }
    if (needsLowSurrogate) {
      throw malformed();
    }
    return value.toString();
  }

  private char readEscape() {
    char c = next();
    return switch (c) {
      case '"', '\\', '/' -> c;
      case 'b' -> '\b';
      case 'f' -> '\f';
      case 'n' -> '\n';
      case 'r' -> '\r';
      case 't' -> '\t';
      case 'u' -> (char) (readHex() << 12 | readHex() << 8 | readHex() << 4 | readHex());
      default -> throw malformed();
    };
  }

  private int readHex() {
    char digit = next();
    if (!HexFormat.isHexDigit(digit)) {
      throw malformed();
    }
    return HexFormat.fromHexDigit(digit);
  }

  private Number readNumber() {
    int start = position;
    take("-");
    if (!take("0")) {
      skipDigits();
    }
    int wholeEnd = position;
    if (take(".")) {
      skipDigits();
    }
    if (take("e") || take("E")) {
      if (!take("+")) {
        take("-");
      }
      skipDigits();
    }
    if (position == wholeEnd) {
      try {
        return Long.parseLong(text, start, position, 10);
      } catch (NumberFormatException ignored) {
        // It needs more than 64 bits, and is read as a fraction is.
      }
    }
    double number = Double.parseDouble(text.substring(start, position));
    if (Double.isInfinite(number)) {
      throw malformed();
    }
    return number;
  }

  private void skipDigits() {
    int start = position;
    while (peek() >= '0' && peek() <= '9') {
      position++;
    }
    if (position == start) {
      throw malformed();
    }
  }

  private void skipSpace() {
    while (peek() == ' ' || peek() == '\n' || peek() == '\r' || peek() == '\t') {
      position++;
    }
  }

  private boolean take(String word) {
    boolean isNext = text.startsWith(word, position);
    if (isNext) {
      position += word.length();
    }
    return isNext;
  }

  private boolean accept(char c) {
    skipSpace();
    boolean isNext = peek() == c;
    if (isNext) {
      position++;
    }
    return isNext;
  }

  private void expect(char c) {
    if (!accept(c)) {
      throw malformed();
    }
  }

  private int peek() {
    return position < text.length() ? text.charAt(position) : -1;
  }

  private char next() {
    if (position == text.length()) {
      throw malformed();
    }
    return text.charAt(position++);
  }

  private IllegalArgumentException malformed() {
    return new IllegalArgumentException("the text is not a JSON object, at character " + position);
  }
}
