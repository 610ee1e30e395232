package exequatur.sdk.verify;

import java.io.IOException;
import java.util.Map;
import java.util.Optional;

/**
 * Reads what issuers publish. Services need no implementation of their own: the default one uses
 * HTTP, and {@link exequatur.sdk.verify.testing.TestRegion} has one for tests.
 *
 * <p>The verifier calls these methods on its own threads. They may block, but must end.
 */
public interface Transport {
  /** Receives the events of a region's feed. */
  @FunctionalInterface
  interface Listener {
    /** Takes an event with its name, its id (which may be empty) and its JSON data. */
    void onEvent(String name, String id, Map<String, Object> data);
  }

  /** An address answers with the status 410, as a status list's does while a stand-in serves. */
  final class GoneException extends IOException {
    private static final long serialVersionUID = 1L;

    /** Creates the failure of a request for this address. */
    public GoneException(String url) {
      super(url + " answers with the status 410, not 200");
    }
  }

  /**
   * Returns a document past any cache on the way, or nothing for the status 404.
   *
   * @throws GoneException for the status 410
   * @throws IOException for any other failure, or more than {@code bytesMax} bytes
   */
  Optional<byte[]> get(String url, int bytesMax) throws IOException;

  /**
   * Passes on the events of a feed until it ends.
   *
   * @param authorization the value of the header {@code Authorization}
   * @param lastId the id of the last event that was received, or an empty text
   */
  void follow(String url, String authorization, String lastId, Listener listener)
      throws IOException, InterruptedException;

  /**
   * Receives the listener of a new verifier. A region in the same process needs no feed to reach
   * it.
   */
  default void attach(Listener listener) {}
}
