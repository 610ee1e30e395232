package exequatur.sdk.internal;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class JsonTest {
  @Test
  void readsEveryKindOfValue() {
    assertEquals(
        Arrays.asList(
            0L,
            Long.MIN_VALUE,
            1e19,
            -1.5e-3,
            1.0,
            true,
            false,
            null,
            Map.of(),
            "é😀\"\\/\b\f\n\r\t"),
        Json.parseObject(
                " {\"a\" : [0,-9223372036854775808,10000000000000000000,-1.5E-3,1.0,true,false,null,{},\"é\\ud83d\\uDE00\\\"\\\\\\/\\b\\f\\n\\r\\t\"]}\n")
            .get("a"));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "",
        "[]",
        "[[\"a\",1]]",
        "{\"\\ud800\":1}",
        "null",
        "{",
        "{}x",
        "{a:1}",
        "{'a':1}",
        "{\"a\":1,}",
        "{/**/}",
        "{\"a\"=1}"
      })
  void refusesOtherTexts(String text) {
    assertThrows(IllegalArgumentException.class, () -> Json.parseObject(text));
  }

  @ParameterizedTest
  @ValueSource(
      strings = {
        "secret",
        "NaN",
        "01",
        "+1",
        "-",
        "1.",
        ".5",
        "1e",
        "1e999",
        "0x1",
        "[1,]",
        "[,1]",
        "\"\n\"",
        "\"\\x\"",
        "\"\\u12\"",
        "\"\\ud800\"",
        "\"\\ud800a\"",
        "\"\\udc00\""
      })
  void refusesOtherValuesWithoutQuotingThem(String value) {
    Exception failure =
        assertThrows(
            IllegalArgumentException.class, () -> Json.parseObject("{\"a\":" + value + "}"));
    assertEquals("the text is not a JSON object", failure.getMessage());
    assertNull(failure.getCause());
  }

  @Test
  void valuesCannotBeChanged() {
    Map<String, Object> object = Json.parseObject("{\"a\":[{\"b\":1}]}");
    List<?> list = (List<?>) object.get("a");
    assertThrows(UnsupportedOperationException.class, object::clear);
    assertThrows(UnsupportedOperationException.class, list::clear);
    assertThrows(UnsupportedOperationException.class, Json.object(list.get(0))::clear);
  }

  @Test
  void refusesDeepNestingAndOtherEncodings() {
    assertThrows(
        IllegalArgumentException.class,
        () -> Json.parseObject("{\"a\":" + "[".repeat(200) + "]".repeat(200) + "}"));
    assertThrows(
        IllegalArgumentException.class, () -> Json.parseObject("{\"a\":" + "[".repeat(100_000)));
    assertThrows(
        IllegalArgumentException.class, () -> Json.parseObject("{\"é\":1}".getBytes(ISO_8859_1)));
  }
}
