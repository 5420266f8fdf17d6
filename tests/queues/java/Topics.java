import java.time.Duration;
import java.util.Map;
import java.util.function.Consumer;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads whole topics. */
final class Topics {
    private Topics() {}

    /** Visits all records that the topic has now. */
    static void read(String bootstrap, String topic, Consumer<ConsumerRecord<String, String>> visit) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "allow.auto.create.topics", "false",
                "fetch.max.wait.ms", "50");
        try (var reader = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var partitions = reader.partitionsFor(topic).stream().map(each -> new TopicPartition(topic, each.partition())).toList();
            reader.assign(partitions);
            reader.seekToBeginning(partitions);
            var ends = reader.endOffsets(partitions);
            while (partitions.stream().anyMatch(partition -> reader.position(partition) < ends.get(partition))) {
                reader.poll(Duration.ofMillis(200)).forEach(visit);
            }
        }
    }
}
