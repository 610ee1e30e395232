package exequatur.spring;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Compiles the blocks of Java in the library's pages. */
class PagesTest {
  private static final Pattern BLOCK = Pattern.compile("(?ms)^```java$(.*?)^```$");

  /** The imports, and the variables that the pages take for granted. */
  private static final String BEGINNING =
      """
      import static org.springframework.security.oauth2.client.web.client.RequestAttributeClientRegistrationIdResolver.clientRegistrationId;
      import static org.springframework.security.config.Customizer.withDefaults;
      import com.nimbusds.jose.jwk.JWK;
      import com.sun.net.httpserver.HttpHandler;
      import exequatur.sdk.client.*;
      import exequatur.sdk.verify.*;
      import exequatur.sdk.verify.testing.*;
      import java.net.http.*;
      import java.net.http.HttpResponse.BodyHandlers;
      import java.nio.file.Path;
      import java.util.*;
      import org.springframework.context.annotation.*;
      import org.springframework.security.config.annotation.web.builders.HttpSecurity;
      import org.springframework.security.oauth2.client.web.client.*;
      import org.springframework.security.web.SecurityFilterChain;
      import org.springframework.web.client.RestClient;

      class Pages {
        OAuth2ClientHttpRequestInterceptor interceptor;
        String euSecret;
        JWK privateJwk;
        String accessTokenOfTheLogin;
        HttpClient http;
        HttpRequest request;
      """;

  @Test
  void everyBlockCompiles(@TempDir Path folder) throws IOException {
    StringBuilder source = new StringBuilder(BEGINNING);
    int number = 0;
    try (var pages = Files.newDirectoryStream(Path.of(".."), "*.md")) {
      for (Path page : pages) {
        List<String> blocks =
            BLOCK.matcher(Files.readString(page)).results().map(block -> block.group(1)).toList();
        for (String block : blocks) {
          source.append("void block%d() throws Exception {%s}".formatted(++number, block));
        }
      }
    }
    assertThat(number).isPositive();
    Path file = Files.writeString(folder.resolve("Pages.java"), source.append("}"));
    ByteArrayOutputStream errors = new ByteArrayOutputStream();
    String classes = System.getProperty("java.class.path");
    int status =
        ToolProvider.getSystemJavaCompiler()
            .run(null, errors, errors, "-proc:none", "-cp", classes, file.toString());
    assertThat(status).as(errors.toString(Charset.defaultCharset())).isZero();
  }
}
