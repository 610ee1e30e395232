package exequatur.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import exequatur.spring.client.ExequaturClientAutoConfiguration;
import exequatur.spring.service.ExequaturServiceAutoConfiguration;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;

/** What the operator reads if the starter refuses to start. */
@ExtendWith(OutputCaptureExtension.class)
class FailureAnalysisTest {
  private static final String JWT = "spring.security.oauth2.resourceserver.jwt.";

  @ParameterizedTest
  @CsvSource({
    JWT + "audiences=, must name one audience, Set it to the `id`",
    JWT + "issuer-uri=, is not set, Set it to the region's issuer",
    JWT + "issuer-uri=https://eu.test/, write `https://eu.test`, .issuer-uri`",
    "exequatur.typ=jws, `jws`, `exequatur.typ`",
    "exequatur.max-wait=-1s, negative, `exequatur.max-wait`",
    "exequatur.max-staleness=-1s, negative, `exequatur.max-staleness`",
    "exequatur.feed.client-id=orders, `exequatur.feed` lacks, Set both",
    "exequatur.client.login-token=id-token, is not set, config export",
    "exequatur.client.federation=file:absent.json, absent.json, Check that it exists",
    "exequatur.client.federation=file:pom.xml, JSON, config export",
  })
  void aMistakeHasADescriptionAnActionAndNoTrace(
      String property, String description, String action, CapturedOutput output) {
    SpringApplicationBuilder application =
        new SpringApplicationBuilder(
                ExequaturServiceAutoConfiguration.class, ExequaturClientAutoConfiguration.class)
            .web(WebApplicationType.NONE)
            .properties(JWT + "issuer-uri=https://eu.test", JWT + "audiences=https://orders.test");
    assertThatThrownBy(() -> application.run("--" + property)).isInstanceOf(RuntimeException.class);
    assertThat(output.getAll())
        .containsSubsequence("Description:", description, "Action:", action)
        .doesNotContain("\tat ");
  }
}
