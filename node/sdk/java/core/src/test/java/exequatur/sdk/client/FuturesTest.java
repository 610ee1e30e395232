package exequatur.sdk.client;

import static java.util.concurrent.CompletableFuture.supplyAsync;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(120)
class FuturesTest {
  @Test
  void aBurstOfStepsSharesThreads() {
    int steps = Futures.PARALLELISM + 500;
    Semaphore gate = new Semaphore(0);
    List<CompletableFuture<Thread>> threads =
        begin(
            steps,
            () -> {
              gate.acquireUninterruptibly();
              return Thread.currentThread();
            });
    gate.release(steps);
    assertTrue(threads.stream().map(CompletableFuture::join).distinct().count() < steps);
  }

  @Test
  void stepsThatWaitForALaterOneDoNotDeadlock() throws Exception {
    CompletableFuture<String> token = new CompletableFuture<>();
    List<CompletableFuture<String>> waiting = begin(Futures.PARALLELISM + 1, token::join);
    Futures.STEPS.execute(() -> token.complete("token"));
    for (CompletableFuture<String> step : waiting) {
      assertEquals("token", step.get());
    }
  }

  private static <T> List<CompletableFuture<T>> begin(int count, Supplier<T> step) {
    return Stream.generate(() -> supplyAsync(step, Futures.STEPS)).limit(count).toList();
  }
}
