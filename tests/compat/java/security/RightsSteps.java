import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Applications of users with few rights. Their topics exist, and inputs have a record. Groups are named like the prefix. */
final class RightsSteps {
    private final Clients clients;

    RightsSteps(String bootstrap, String prefix) {
        clients = new Clients(bootstrap, prefix);
    }

    /** Copies a record twice, with its offset: the first transaction aborts, and the second one commits. */
    String transactions() {
        try (var consumer = clients.consumer(Map.of("group.id", clients.prefix, "isolation.level", "read_committed"));
                var producer = clients.producer(Map.of("transactional.id", clients.prefix, "max.block.ms", 60_000,
                        "delivery.timeout.ms", 60_000))) {
            producer.initTransactions();
            consumer.subscribe(List.of(clients.topic("in")));
            var input = Clients.read(consumer, 1).get(0);
            var offsets = Map.of(new TopicPartition(input.topic(), input.partition()), new OffsetAndMetadata(input.offset() + 1));
            for (Runnable end : List.<Runnable>of(producer::abortTransaction, producer::commitTransaction)) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(clients.topic("out"), input.value()));
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                producer.flush();
                end.run();
            }
            Report.same("the committed offset", offsets, consumer.committed(offsets.keySet(), Clients.BOUND));
        }
        return null;
    }

    /** Receives a record in a share group, and acknowledges it. */
    String share() {
        var settings = clients.settings(Map.of("group.id", clients.prefix));
        try (var member = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            member.subscribe(List.of(clients.topic("in")));
            Clients.until("shared", () -> !member.poll(Duration.ofMillis(200)).isEmpty(), () -> "no record came");
            var results = member.commitSync();
            Report.same("the number of acknowledged partitions", 1, results.size());
            results.values().forEach(failure -> Report.check(failure.isEmpty(), "the acknowledgement failed: " + failure));
        }
        return null;
    }

    /** Tries to write and read three topics. Returns the attempts that the broker allowed. */
    String access() throws Exception {
        List<String> allowed = new ArrayList<>();
        for (String name : List.of("writable", "readable", "forbidden")) {
            String topic = clients.topic(name);
            if (isAllowed(() -> write(topic))) {
                allowed.add("produce " + name);
            }
            if (isAllowed(() -> read(topic))) {
                allowed.add("consume " + name);
            }
        }
        return String.join(", ", allowed);
    }

    private Object write(String topic) throws Exception {
        return clients.send(Map.of("max.block.ms", 60_000, "delivery.timeout.ms", 60_000),
                List.of(new ProducerRecord<>(topic, new byte[1])));
    }

    private Object read(String topic) {
        try (var reader = clients.reader(topic, 0, Map.of())) {
            return Clients.read(reader, 1);
        }
    }

    private static boolean isAllowed(Clients.Call<?> attempt) throws Exception {
        try {
            attempt.run();
            return true;
        } catch (TopicAuthorizationException denied) {
            return false;
        }
    }
}
