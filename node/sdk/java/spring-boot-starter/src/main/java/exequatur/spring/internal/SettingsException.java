package exequatur.spring.internal;

import java.util.function.Supplier;
import org.springframework.boot.diagnostics.AbstractFailureAnalyzer;
import org.springframework.boot.diagnostics.FailureAnalysis;

/** A mistake in the application's settings. At the start, Boot reports it without a stack trace. */
public final class SettingsException extends IllegalStateException {
  private static final long serialVersionUID = 1L;

  private final String description;
  private final String action;

  /** Takes what is wrong and what to do, both without a final full stop. */
  public SettingsException(String description, String action) {
    this(description, action, null);
  }

  /** Also keeps the cause, which Boot logs at the level DEBUG. */
  public SettingsException(String description, String action, Throwable cause) {
    super(description + ". " + action, cause);
    this.description = description;
    this.action = action;
  }

  /** Runs a step that passes settings to the core, and adds an action to the core's refusal. */
  public static <T> T explain(Supplier<T> step, String action) {
    try {
      return step.get();
    } catch (IllegalArgumentException e) {
      throw new SettingsException(e.getMessage(), action, e);
    }
  }

  /** Boot finds this class in {@code META-INF/spring.factories}. */
  static final class Analyzer extends AbstractFailureAnalyzer<SettingsException> {
    @Override
    protected FailureAnalysis analyze(Throwable failure, SettingsException cause) {
      return new FailureAnalysis(cause.description + ".", cause.action + ".", cause);
    }
  }
}
