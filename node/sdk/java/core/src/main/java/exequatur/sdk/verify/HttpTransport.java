package exequatur.sdk.verify;

import exequatur.sdk.internal.Http;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Optional;

/** Reads what issuers publish with the JDK's HTTP client. */
final class HttpTransport implements Transport {
  private static final Duration TIMEOUT = Duration.ofSeconds(5);
  // The feed sends something every 5 s.
  static final Duration SILENCE = Duration.ofSeconds(15);

  private final Http http;
  private final Duration silence;

  HttpTransport(Http http, Duration silence) {
    this.http = http;
    this.silence = silence;
  }

  @Override
  public Optional<byte[]> get(String url, int bytesMax) throws IOException {
    HttpResponse<byte[]> answer = http.send(request(url), TIMEOUT, bytesMax);
    return switch (answer.statusCode()) {
      case 200 -> Optional.of(answer.body());
      case 404 -> Optional.empty();
      case 410 -> throw new GoneException(url);
      default ->
          throw new IOException(
              url + " answers with the status " + answer.statusCode() + ", not 200");
    };
  }

  @Override
  public void follow(String url, String authorization, String lastId, Listener listener)
      throws IOException, InterruptedException {
    HttpRequest.Builder request =
        request(url)
            .timeout(TIMEOUT)
            .header("Authorization", authorization)
            .header("Accept", "text/event-stream");
    if (!lastId.isEmpty()) {
      request.header("Last-Event-ID", lastId);
    }
    var answer = http.client().send(request.build(), HttpResponse.BodyHandlers.ofPublisher());
    try (EventStream events = new EventStream(listener)) {
      answer.body().subscribe(events);
      if (answer.statusCode() != 200) {
        throw new IOException(
            "the feed answers with the status "
                + answer.statusCode()
                + ", not 200. After 401 or 403, check the client's secret, and that `introspect_as` of the resource names the client");
      }
      events.read(silence);
    }
  }

  private static HttpRequest.Builder request(String url) {
    return HttpRequest.newBuilder(URI.create(url)).header("Cache-Control", "no-cache");
  }
}
