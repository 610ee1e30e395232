package exequatur.sdk.verify;

import static java.nio.charset.StandardCharsets.UTF_8;

import exequatur.sdk.internal.Json;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.http.HttpTimeoutException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/**
 * Reads an event stream (WHATWG HTML section 9.2.6) with one line of data for each event.
 *
 * <p>The JDK's own readers bound neither the length of a line nor the wait for it.
 */
final class EventStream implements Flow.Subscriber<List<ByteBuffer>>, AutoCloseable {
  private static final int LINE_BYTES_MAX = 4096;

  /** Some bytes, or the end with its error if it has one. */
  private record Signal(List<ByteBuffer> buffers, boolean isLast, Throwable error) {}

  private final Transport.Listener listener;
  private final BlockingQueue<Signal> signals = new LinkedBlockingQueue<>();
  private final ByteArrayOutputStream line = new ByteArrayOutputStream();
  private volatile Flow.Subscription subscription;
  private volatile boolean isClosed;
  private String name = "";
  private String id = "";
  private String data;

  EventStream(Transport.Listener listener) {
    this.listener = listener;
  }

  /** Passes events on, in the calling thread, until the stream ends. */
  void read(Duration silence) throws IOException, InterruptedException {
    while (true) {
      Signal signal = signals.poll(silence.toNanos(), TimeUnit.NANOSECONDS);
      if (signal == null) {
        throw new HttpTimeoutException(
            "the feed has sent nothing for " + silence.toSeconds() + " s");
      }
      if (signal.error != null) {
        throw new IOException(signal.error);
      }
      if (signal.isLast) {
        return;
      }
      for (ByteBuffer buffer : signal.buffers) {
        while (buffer.hasRemaining()) {
          take(buffer.get());
        }
      }
      subscription.request(1);
    }
  }

  private void take(byte next) throws IOException {
    if (next == '\n') {
      takeLine(line.toString(UTF_8));
      line.reset();
    } else if (line.size() == LINE_BYTES_MAX) {
      throw new IOException("a line of the feed has more than " + LINE_BYTES_MAX + " bytes");
    } else if (next != '\r') {
      line.write(next);
    }
  }

  private void takeLine(String text) {
    if (text.isEmpty()) {
      if (data != null) {
        listener.onEvent(name, id, Json.parseObject(data));
      }
      name = "";
      id = "";
      data = null;
      return;
    }
    String[] field = text.split(": ?", 2);
    String value = field.length == 2 ? field[1] : "";
    switch (field[0]) {
      case "event" -> name = value;
      case "id" -> id = value;
      case "data" -> data = value;
      default -> {
        // A comment, or a time for retries.
      }
    }
  }

  @Override
  public void onSubscribe(Flow.Subscription subscription) {
    this.subscription = subscription;
    if (isClosed) {
      subscription.cancel();
    } else {
      subscription.request(1);
    }
  }

  @Override
  public void onNext(List<ByteBuffer> buffers) {
    signals.add(new Signal(buffers, false, null));
  }

  @Override
  public void onError(Throwable error) {
    signals.add(new Signal(List.of(), true, error));
  }

  @Override
  public void onComplete() {
    signals.add(new Signal(List.of(), true, null));
  }

  @Override
  public void close() {
    isClosed = true;
    if (subscription != null) {
      subscription.cancel();
    }
  }
}
