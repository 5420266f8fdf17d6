// Usage: java -cp 'libs/*' Tickets.java TOPIC < buyers

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Tickets {
    static final int MAX_ATTEMPTS = 1000;

    final Map<String, Object> settings = Map.of(
        "bootstrap.servers", System.getenv().getOrDefault("KAFKA_BOOTSTRAP", "127.0.0.1:9092"),
        "enable.idempotence", true, "linger.ms", 0, "auto.offset.reset", "earliest", "fetch.max.wait.ms", 50);
    final KafkaProducer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    final KafkaConsumer<String, String> consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    final TopicPartition log;
    int sold = 0;

    Tickets(String topic) {
        log = new TopicPartition(topic, 0);
        consumer.assign(List.of(log));
    }

    /** Applies the new events, and returns the offset of the next one. */
    long catchUp() {
        long end = consumer.endOffsets(List.of(log)).get(log);
        while (consumer.position(log) < end) {
            consumer.poll(Duration.ofMillis(100)).forEach(event -> sold = Integer.parseInt(event.value()));
        }
        return consumer.position(log);
    }

    int sell(String buyer) throws Exception {
        long expected = catchUp();
        for (int attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
            var event = new ProducerRecord<>(log.topic(), log.partition(), buyer, String.valueOf(sold + 1));
            event.headers().add("dlog-expected-offset", (log.topic() + ":" + expected).getBytes());
            try {
                producer.send(event).get();
                return sold + 1;
            } catch (ExecutionException failure) {
                if (!(failure.getCause() instanceof InvalidRecordException)) throw failure;
                // After a conflict, the log contains the event of a faster seller.
                long end = catchUp();
                if (end == expected) {
                    throw new IllegalStateException(
                        "rejected without a conflict: is dlog.append.condition set on " + log.topic() + "?", failure.getCause());
                }
                expected = end;
            }
        }
        throw new IllegalStateException("other writers were faster " + MAX_ATTEMPTS + " times");
    }

    public static void main(String[] arguments) throws Exception {
        var tickets = new Tickets(arguments[0]);
        for (var buyers = new Scanner(System.in); buyers.hasNextLine(); ) {
            var buyer = buyers.nextLine();
            System.out.println("ticket " + tickets.sell(buyer) + " " + buyer);
        }
    }
}
