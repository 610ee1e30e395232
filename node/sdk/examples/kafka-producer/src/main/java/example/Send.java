package example;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends one record: {@code Send PROPERTIES BROKER TOPIC TEXT}. */
public class Send {
  public static void main(String[] arguments) throws Exception {
    var properties = new Properties();
    try (var file = Files.newInputStream(Path.of(arguments[0]))) {
      properties.load(file);
    }
    properties.put("bootstrap.servers", arguments[1]);
    var text = new StringSerializer();
    try (var producer = new KafkaProducer<>(properties, text, text)) {
      var stored = producer.send(new ProducerRecord<>(arguments[2], arguments[3])).get();
      System.out.println("stored at offset " + stored.offset());
    }
  }
}
