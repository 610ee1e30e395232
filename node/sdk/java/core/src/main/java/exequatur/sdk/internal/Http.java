package exequatur.sdk.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Flow;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Requests to a region: without redirects, and with bounds for time and size. */
public final class Http {
  private static final Set<String> LOOPBACK = Set.of("localhost", "127.0.0.1", "[::1]");
  private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(3);

  private final HttpClient client;

  /** Uses a client with the platform's authorities and proxies. */
  public Http() {
    // With HTTP/2, all later requests would share a connection that has silently died.
    this(
        HttpClient.newBuilder()
            .version(HttpClient.Version.HTTP_1_1)
            .connectTimeout(CONNECT_TIMEOUT)
            .build());
  }

  /**
   * Uses the application's client.
   *
   * @throws IllegalArgumentException if it follows redirects, which could lead to any host
   */
  public Http(HttpClient client) {
    if (client.followRedirects() != HttpClient.Redirect.NEVER) {
      throw new IllegalArgumentException(
          "the HTTP client follows redirects: build it with `Redirect.NEVER`");
    }
    this.client = client;
  }

  /** Returns the client, for streams. */
  public HttpClient client() {
    return client;
  }

  /**
   * Sends a request, and returns the answer whatever its status is.
   *
   * @param timeout for everything from connecting to the last byte of the body
   * @throws HttpTimeoutException after that time
   * @throws BodyTooLongException if the body has more than {@code bytesMax} bytes
   * @throws InterruptedIOException if the thread is interrupted; its flag stays set
   */
  public HttpResponse<byte[]> send(HttpRequest.Builder request, Duration timeout, int bytesMax)
      throws IOException {
    // The request's own timeout ends with the headers, so a server could send an endless body.
    CompletableFuture<HttpResponse<byte[]>> answer =
        client.sendAsync(request.timeout(timeout).build(), info -> new BoundedBody(bytesMax));
    try {
      return answer.get(timeout.toNanos(), TimeUnit.NANOSECONDS);
    } catch (TimeoutException e) {
      throw new HttpTimeoutException("no complete answer within " + timeout.toMillis() + " ms");
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new InterruptedIOException("the request was interrupted");
    } catch (ExecutionException e) {
      throw e.getCause() instanceof IOException cause ? cause : new IOException(e.getCause());
    } finally {
      answer.cancel(true);
    }
  }

  /**
   * Does what {@link #send} does, without blocking a thread. After the timeout, the future fails
   * with a {@link TimeoutException} or an {@link HttpTimeoutException}.
   */
  public CompletableFuture<HttpResponse<byte[]>> sendAsync(
      HttpRequest.Builder request, Duration timeout, int bytesMax) {
    CompletableFuture<HttpResponse<byte[]>> answer =
        client.sendAsync(request.timeout(timeout).build(), info -> new BoundedBody(bytesMax));
    // Only a cancellation closes the connection, so the timeout is that of a copy.
    return answer
        .copy()
        .orTimeout(timeout.toNanos(), TimeUnit.NANOSECONDS)
        .whenComplete((response, failure) -> answer.cancel(true));
  }

  /**
   * Checks that an issuer is an HTTPS URL, or an HTTP URL on loopback, and is spelt as a region's
   * is. Issuers are compared as text, so another spelling would match no token.
   *
   * @throws IllegalArgumentException if it is not
   */
  public static void requireIssuer(String issuer) {
    URI uri = URI.create(issuer);
    String host = uri.getHost();
    boolean isLoopback = host != null && LOOPBACK.contains(host.toLowerCase(Locale.ROOT));
    boolean isHttps = host != null && "https".equalsIgnoreCase(uri.getScheme());
    if (!isHttps && !(isLoopback && "http".equalsIgnoreCase(uri.getScheme()))) {
      throw new IllegalArgumentException(
          "the issuer `"
              + issuer
              + "` is not an HTTPS URL: only a region on this machine may use `http://`");
    }
    String plain = issuer.replaceFirst("/*([?#].*)?$", "");
    if (!plain.equals(issuer)) {
      throw new IllegalArgumentException(
          "the issuer `%s` ends with a slash, a query or a fragment, as no region's does: write `%s`"
              .formatted(issuer, plain));
    }
  }

  /** Returns {@code Authorization}. Id and secret are form-encoded (RFC 6749 section 2.3.1). */
  public static String basicAuthorization(String client, String secret) {
    String pair = URLEncoder.encode(client, UTF_8) + ":" + URLEncoder.encode(secret, UTF_8);
    return "Basic " + Base64.getEncoder().encodeToString(pair.getBytes(UTF_8));
  }

  /** The server has answered, but with more bytes than the caller accepts. */
  public static final class BodyTooLongException extends IOException {
    private static final long serialVersionUID = 1L;

    BodyTooLongException(int bytesMax) {
      super("the answer has more than " + bytesMax + " bytes");
    }
  }

  private static final class BoundedBody implements HttpResponse.BodySubscriber<byte[]> {
    private final CompletableFuture<byte[]> body = new CompletableFuture<>();
    private final ByteArrayOutputStream received = new ByteArrayOutputStream();
    private final int bytesMax;
    private Flow.Subscription subscription;

    BoundedBody(int bytesMax) {
      this.bytesMax = bytesMax;
    }

    @Override
    public CompletionStage<byte[]> getBody() {
      return body;
    }

    @Override
    public void onSubscribe(Flow.Subscription subscription) {
      this.subscription = subscription;
      subscription.request(Long.MAX_VALUE);
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
      for (ByteBuffer buffer : buffers) {
        if (buffer.remaining() > bytesMax - received.size()) {
          body.completeExceptionally(new BodyTooLongException(bytesMax));
          subscription.cancel();
          return;
        }
        byte[] bytes = new byte[buffer.remaining()];
        buffer.get(bytes);
        received.writeBytes(bytes);
      }
    }

    @Override
    public void onError(Throwable error) {
      body.completeExceptionally(error);
    }

    @Override
    public void onComplete() {
      body.complete(received.toByteArray());
    }
  }
}
