import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Kafka's Java clients with their default settings, for {@code cargo xtask bench}.
 *
 * <pre>
 * produce BOOTSTRAP TOPIC RECORD_BYTES KEYS WARM_UP_SECONDS SECONDS
 * consume BOOTSTRAP TOPIC PARTITIONS
 * </pre>
 */
final class BenchClient {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final long CATCH_UP_SECONDS = 60;

    private final Map<String, Object> settings;
    private final String topic;
    private long sent;

    private BenchClient(String bootstrap, String topic) {
        this.settings = Map.of("bootstrap.servers", bootstrap);
        this.topic = topic;
    }

    public static void main(String[] words) {
        BenchClient client = new BenchClient(words[1], words[2]);
        int[] numbers = IntStream.range(3, words.length).map(at -> Integer.parseInt(words[at])).toArray();
        if (words[0].equals("produce")) {
            client.produce(new byte[numbers[0]], numbers[1], numbers[2], numbers[3]);
        } else {
            client.consume(numbers[0]);
        }
    }

    /** Prints JSON with all acknowledged bytes, and their rate after the warm-up. Ends the program if a record is refused. */
    private void produce(byte[] value, int keys, int warmUpSeconds, int seconds) {
        AtomicLong bytes = new AtomicLong();
        Callback count = (metadata, error) -> {
            if (error != null) {
                error.printStackTrace();
                System.exit(1);
            }
            bytes.addAndGet(value.length);
        };
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
            Runnable send = () -> producer.send(new ProducerRecord<>(topic, Long.toString(sent++ % keys), value), count);
            repeat(send, warmUpSeconds);
            producer.flush();
            long bytesBefore = bytes.get();
            long began = System.nanoTime();
            repeat(send, seconds);
            producer.flush();
            double mbPerS = (bytes.get() - bytesBefore) * 1e3 / (System.nanoTime() - began);
            System.out.printf(Locale.ROOT, "{\"bytes\": %d, \"mb_per_s\": %f}%n", bytes.get(), mbPerS);
        }
    }

    private static void repeat(Runnable action, int seconds) {
        long began = System.nanoTime();
        while (System.nanoTime() - began < TimeUnit.SECONDS.toNanos(seconds)) {
            action.run();
        }
    }

    /** Prints "ready", reads new records until the standard input ends and no record is left, and prints their number. */
    private void consume(int count) {
        List<TopicPartition> partitions = IntStream.range(0, count).mapToObj(index -> new TopicPartition(topic, index)).toList();
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(partitions);
            consumer.endOffsets(partitions).forEach(consumer::seek);
            // The first fetch names all partitions and opens the session.
            long records = consumer.poll(Duration.ofSeconds(1)).count();
            System.out.println("ready");
            CompletableFuture<Void> input = CompletableFuture.runAsync(BenchClient::awaitEndOfInput);
            while (!input.isDone()) {
                records += consumer.poll(POLL).count();
            }
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            long began = System.nanoTime();
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))
                    && System.nanoTime() - began < TimeUnit.SECONDS.toNanos(CATCH_UP_SECONDS)) {
                records += consumer.poll(POLL).count();
            }
            System.out.println(records);
        }
    }

    private static void awaitEndOfInput() {
        try {
            System.in.readAllBytes();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
