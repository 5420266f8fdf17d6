import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Optional;

import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.header.Header;

/** Members of a share group, one in each thread. {@code tests/clients/src/queues/workers.rs} describes their plans and lines. */
record Workers(String bootstrap, String group, String topic, long workMs, long holdMs) {
    /** Works until standard input ends. */
    void run(int count) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        for (int number = 0; number < count; number++) {
            int worker = number;
            new Thread(() -> work(worker)).start();
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    private void work(int worker) {
        try (var consumer = Share.consumer(bootstrap, group, "explicit", Map.of("max.poll.records", "500"))) {
            consumer.subscribe(List.of(topic));
            while (true) {
                var records = consumer.poll(Duration.ofSeconds(1));
                if (!records.isEmpty()) {
                    process(worker, consumer, records);
                }
            }
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
    }

    private void process(int worker, KafkaShareConsumer<String, String> consumer, ConsumerRecords<String, String> records)
            throws InterruptedException {
        String prefix = "got " + worker + " " + nowMicros() + " ";
        StringBuilder lines = new StringBuilder();
        for (var record : records) {
            lines.append(prefix + record.offset() + " " + record.deliveryCount().orElseThrow() + " " + action(record) + " "
                    + content(record) + "\n");
        }
        print(lines.toString());
        for (var record : records) {
            Thread.sleep(action(record) == 'H' ? holdMs : workMs);
        }
        print("says " + worker + " " + nowMicros() + "\n");
        for (var record : records) {
            consumer.acknowledge(record, switch (action(record)) {
                case 'R' -> AcknowledgeType.RELEASE;
                case 'J' -> AcknowledgeType.REJECT;
                default -> AcknowledgeType.ACCEPT;
            });
        }
        var results = consumer.commitSync().values();
        boolean isStored = !results.isEmpty() && results.stream().allMatch(Optional<KafkaException>::isEmpty);
        print(isStored ? "stored " + worker + "\n" : "failed " + worker + " " + results.toString().replace('\n', ' ') + "\n");
    }

    /** Key, value and the header {@code due}. */
    static String content(ConsumerRecord<String, String> record) {
        Header due = record.headers().lastHeader("due");
        return record.key() + " " + record.value() + " " + (due == null ? "-" : new String(due.value(), UTF_8));
    }

    private static char action(ConsumerRecord<String, String> record) {
        return record.value().charAt(Math.min(record.deliveryCount().orElseThrow(), record.value().indexOf(':')) - 1);
    }

    private static long nowMicros() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }

    private static void print(String lines) {
        System.out.writeBytes(lines.getBytes(UTF_8));
        System.out.flush();
    }
}
