package exequatur.sdk.client;

import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;

/** Requests are chains of futures, so a region that is silent occupies no threads. */
final class Futures {
  /**
   * Runs the steps between two waits. They must not run on a caller's event loop, nor on the one
   * thread that fires all timeouts of the JVM. Idle threads end, so a client needs no closing.
   */
  static final Executor STEPS =
      Executors.newCachedThreadPool(
          step -> {
            Thread thread = new Thread(step, "exequatur-client");
            thread.setDaemon(true);
            return thread;
          });

  private Futures() {}

  /** Returns the exception that a step has thrown. */
  static Throwable cause(Throwable failure) {
    return failure instanceof CompletionException ? failure.getCause() : failure;
  }
}
