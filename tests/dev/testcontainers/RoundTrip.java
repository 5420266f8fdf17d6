import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image with each Kafka class of Testcontainers, and sends a record through it. */
public class RoundTrip {
    @SuppressWarnings("deprecation")
    public static void main(String[] arguments) throws Exception {
        DockerImageName image = DockerImageName.parse(arguments[0]);
        DockerImageName asConfluent = image.asCompatibleSubstituteFor("confluentinc/cp-kafka");
        try (var apache = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"));
                var confluent = new ConfluentKafkaContainer(asConfluent);
                var older = new org.testcontainers.containers.KafkaContainer(asConfluent)) {
            apache.start();
            roundTrip(apache.getBootstrapServers());
            confluent.start();
            roundTrip(confluent.getBootstrapServers());
            older.start();
            roundTrip(older.getBootstrapServers());
        }
    }

    private static void roundTrip(String servers) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.id", "test", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("orders", "placed")).get();
            consumer.subscribe(List.of("orders"));
            System.out.println("received " + consumer.poll(Duration.ofMinutes(1)).iterator().next().value());
        }
    }
}
