import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The Java client of {@code cargo xtask schemas}. tests/clients/src/schemas/job.rs defines the input and the output. */
public final class SchemasMain {
    private static final ObjectMapper JSON = new ObjectMapper();

    private final JsonNode job;
    private final AvroRecords avro;
    private KafkaProducer<byte[], byte[]> producer;

    private SchemasMain(JsonNode job) {
        this.job = job;
        avro = new AvroRecords(job.get("registry").asText());
    }

    public static void main(String[] arguments) throws IOException {
        JsonNode job = JSON.readTree(System.in);
        SchemasMain program = new SchemasMain(job);
        List<Map<String, ?>> answers = new ArrayList<>();
        for (JsonNode topic : job.get("topics")) {
            answers.add(program.answer(topic));
        }
        if (program.producer != null) {
            program.producer.close();
        }
        JSON.writeValue(System.out, answers);
    }

    private Map<String, ?> answer(JsonNode topic) {
        String name = topic.get("name").asText();
        try {
            return switch (job.get("mode").asText()) {
                case "write" -> write(name, avro.encode(topic));
                case "read" -> decode(fetch(name, topic.get("count").asInt()));
                case "decode" -> decode(givenRecords(topic));
                default -> Map.of("deliveries", sendBatch(name, givenRecords(topic)));
            };
        } catch (Exception failure) {
            Map<String, Object> answer = new HashMap<>();
            answer.put("error", failure.getCause() == null ? failure.toString() : failure + ", caused by " + failure.getCause());
            answer.put("status", AvroRecords.status(failure));
            return answer;
        }
    }

    private Map<String, ?> write(String topic, List<byte[]> records) throws IOException, InterruptedException {
        List<String> errors = sendBatch(topic, records);
        if (errors.stream().anyMatch(Objects::nonNull)) {
            throw new IOException(errors.toString());
        }
        return Map.of("records", records);
    }

    private Map<String, ?> decode(List<byte[]> records) throws IOException {
        List<JsonNode> values = new ArrayList<>();
        for (byte[] record : records) {
            values.add(JSON.readTree(avro.decode(record)));
        }
        return Map.of("values", values);
    }

    /** Returns the error of each record, as its future has it. */
    private List<String> sendBatch(String topic, List<byte[]> records) throws InterruptedException {
        if (producer == null) {
            // Only `flush` ends a batch.
            producer = new KafkaProducer<>(settings(Map.of("linger.ms", 60_000)), new ByteArraySerializer(), new ByteArraySerializer());
        }
        List<Future<?>> futures = new ArrayList<>();
        records.forEach(value -> futures.add(producer.send(new ProducerRecord<>(topic, 0, null, value))));
        producer.flush();
        List<String> errors = new ArrayList<>();
        for (Future<?> future : futures) {
            try {
                future.get();
                errors.add(null);
            } catch (ExecutionException failure) {
                errors.add(failure.getCause().getClass().getSimpleName() + ": " + failure.getCause().getMessage());
            }
        }
        return errors;
    }

    private List<byte[]> fetch(String topic, int count) {
        var settings = settings(Map.of("auto.offset.reset", "earliest", "fetch.max.wait.ms", 10));
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(new TopicPartition(topic, 0)));
            List<byte[]> records = new ArrayList<>();
            while (records.size() < count) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> records.add(record.value()));
            }
            return records;
        }
    }

    private Map<String, Object> settings(Map<String, Object> own) {
        Map<String, Object> all = new HashMap<>(Login.settings());
        all.put("bootstrap.servers", job.get("bootstrap").asText());
        all.putAll(own);
        return all;
    }

    private static List<byte[]> givenRecords(JsonNode topic) throws IOException {
        List<byte[]> records = new ArrayList<>();
        for (JsonNode text : topic.get("records")) {
            records.add(text.binaryValue());
        }
        return records;
    }
}
