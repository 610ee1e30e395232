package exequatur.sdk.client;

import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinWorkerThread;
import java.util.concurrent.TimeUnit;

/** Requests are chains of futures, so a region that is silent occupies no threads. */
final class Futures {
  /** The number of steps that run at once. Some may be in the application's code, and block. */
  static final int PARALLELISM = Math.max(16, Runtime.getRuntime().availableProcessors());

  private static final int SPARE_THREADS_MAX = 256;

  /**
   * Runs the steps between two waits. They must not run on a caller's event loop, nor on the one
   * thread that fires all timeouts of the JVM. Idle threads end, so a client needs no closing.
   *
   * <p>An application's callback runs here too, and may wait for another token. This kind of pool
   * adds a spare thread during such a wait, whereas one of a fixed size would deadlock.
   */
  static final Executor STEPS =
      new ForkJoinPool(
          PARALLELISM,
          Futures::newThread,
          /* handler= */ null,
          /* asyncMode= */ true,
          /* corePoolSize= */ 0,
          PARALLELISM + SPARE_THREADS_MAX,
          /* minimumRunnable= */ 1,
          /* saturate= */ pool -> true,
          1,
          TimeUnit.MINUTES);

  private Futures() {}

  private static ForkJoinWorkerThread newThread(ForkJoinPool pool) {
    // Unlike those of the default factory, it inherits the class loader of the application.
    ForkJoinWorkerThread thread = new ForkJoinWorkerThread(pool) {};
    thread.setName("exequatur-client");
    return thread;
  }

  /** Returns the exception that a step has thrown. */
  static Throwable cause(Throwable failure) {
    return failure instanceof CompletionException ? failure.getCause() : failure;
  }
}
