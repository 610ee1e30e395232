package exequatur.spring.client;

import java.util.function.UnaryOperator;
import org.springframework.beans.factory.config.BeanPostProcessor;

/** Replaces each bean of a type, whether Spring or the application has declared it. */
record Replacing<T>(Class<T> type, UnaryOperator<T> replacement) implements BeanPostProcessor {
  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    return type.isInstance(bean) ? replacement.apply(type.cast(bean)) : bean;
  }
}
