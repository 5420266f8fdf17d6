import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * For {@code cargo xtask bench --mirror}: {@code SOURCE TARGET TOPIC RECORDS_PER_SECOND WARM_UP_SECONDS SECONDS}. Writes to the
 * source at a steady rate, and reads at the target. Prints the time in ms that 1 of 100 records exceeds, from when it was due.
 */
final class MirrorLag {
    private static final int RECORD_BYTES = 1024;
    private static final long CATCH_UP_SECONDS = 120;

    private MirrorLag() {}

    public static void main(String[] words) {
        String topic = words[2];
        int rate = Integer.parseInt(words[3]);
        int skipped = rate * Integer.parseInt(words[4]);
        long[] lags = new long[skipped + rate * Integer.parseInt(words[5])];
        var consumer = new KafkaConsumer<>(servers(words[1]), new ByteArrayDeserializer(), new ByteArrayDeserializer());
        List<TopicPartition> partitions =
                consumer.partitionsFor(topic).stream().map(one -> new TopicPartition(topic, one.partition())).toList();
        consumer.assign(partitions);
        consumer.endOffsets(partitions).forEach(consumer::seek);
        new Thread(() -> send(words[0], topic, rate, lags.length)).start();
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(lags.length / rate + CATCH_UP_SECONDS);
        for (int count = 0; count < lags.length; ) {
            if (System.nanoTime() > deadline) {
                System.err.println("only " + count + " of " + lags.length + " records have arrived");
                System.exit(1);
            }
            for (var record : consumer.poll(Duration.ofMillis(100))) {
                lags[count++] = System.nanoTime() - ByteBuffer.wrap(record.value()).getLong();
            }
        }
        Arrays.sort(lags, skipped, lags.length);
        System.out.println(lags[lags.length - 1 - (lags.length - skipped) / 100] / 1e6);
        System.exit(0);
    }

    private static Map<String, Object> servers(String bootstrap) {
        return Map.of("bootstrap.servers", bootstrap);
    }

    private static void send(String bootstrap, String topic, int rate, int count) {
        try (var producer = new KafkaProducer<>(servers(bootstrap), new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.partitionsFor(topic);
            long began = System.nanoTime();
            for (long number = 0; number < count; number++) {
                long due = began + TimeUnit.SECONDS.toNanos(number) / rate;
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(1));
                }
                producer.send(new ProducerRecord<>(topic, ByteBuffer.allocate(RECORD_BYTES).putLong(due).array()));
            }
        }
    }
}
