// Usage: java -cp 'libs/*' Orders.java produce|consume TOPIC

import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Orders {
    static Properties connection() {
        var env = System.getenv();
        var settings = new Properties();
        settings.put("bootstrap.servers", env.getOrDefault("KAFKA_BOOTSTRAP", "127.0.0.1:9092"));
        if (env.containsKey("KAFKA_USER")) {
            settings.put("security.protocol", "SASL_SSL");
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", env.get("KAFKA_CA"));
            settings.put("sasl.mechanism", "SCRAM-SHA-256");
            settings.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required"
                + " username=" + quoted(env.get("KAFKA_USER")) + " password=" + quoted(env.get("KAFKA_PASSWORD")) + ";");
        }
        return settings;
    }

    static String quoted(String text) {
        return '"' + text.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }

    static void produce(String topic) throws Exception {
        try (var producer = new KafkaProducer<>(connection(), new StringSerializer(), new StringSerializer())) {
            for (int number = 1; number <= 3; number++) {
                producer.send(new ProducerRecord<>(topic, "customer-" + number, "order " + number)).get();
            }
        }
    }

    static void consume(String topic) {
        var settings = connection();
        settings.put("group.id", "shipping");
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            closeOnCtrlC(consumer);
            while (true) {
                var records = consumer.poll(Duration.ofSeconds(1));
                records.forEach(record -> System.out.println(record.key() + " " + record.value()));
                if (!records.isEmpty()) consumer.commitSync();
            }
        } catch (WakeupException stopped) {
            // The consumer has left its group.
        }
    }

    static void closeOnCtrlC(KafkaConsumer<?, ?> consumer) {
        var reader = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            consumer.wakeup();
            try {
                reader.join(10_000);
            } catch (InterruptedException ignored) {
                // The program ends anyway.
            }
        }));
    }

    public static void main(String[] arguments) throws Exception {
        if (arguments[0].equals("produce")) produce(arguments[1]);
        else consume(arguments[1]);
    }
}
