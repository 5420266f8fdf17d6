import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Semaphore;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer and a group member on one topic. {@code tests/clients/src/security/steady.rs} defines arguments and output. */
final class SteadyClient implements ConsumerRebalanceListener {
    private static final int MAX_UNACKNOWLEDGED = 32;

    private final Map<String, Object> connection = new HashMap<>(Login.settings());
    private final String topic;
    private final int intervalMs;
    private volatile boolean stopped;

    SteadyClient(String bootstrap, String topic, int intervalMs) {
        connection.put("bootstrap.servers", bootstrap);
        this.topic = topic;
        this.intervalMs = intervalMs;
    }

    void run(long first, int bytes) throws IOException, InterruptedException {
        List<Thread> threads = List.of(start(() -> produce(first, bytes)), start(this::consume));
        System.in.readAllBytes();
        stopped = true;
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private interface Task {
        void run() throws Exception;
    }

    private static Thread start(Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Exception failure) {
                System.out.println("error " + Report.describe(failure));
            }
        });
        thread.start();
        return thread;
    }

    private void produce(long first, int bytes) throws InterruptedException {
        Semaphore window = new Semaphore(MAX_UNACKNOWLEDGED);
        var settings = with(Map.of("acks", "all"));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (long number = first; !stopped; number++) {
                window.acquire();
                String key = Long.toString(number);
                long sent = System.nanoTime();
                producer.send(new ProducerRecord<>(topic, key, key + " ".repeat(bytes - key.length())), (at, failure) -> {
                    long latencyMs = (System.nanoTime() - sent) / 1_000_000;
                    System.out.println(failure == null ? "acked " + key + " " + latencyMs : "error " + Report.describe(failure));
                    window.release();
                });
                Thread.sleep(intervalMs);
            }
            printThrottle("produce", producer.metrics());
        }
    }

    private void consume() {
        var settings = with(Map.of("group.id", topic, "auto.offset.reset", "earliest", "session.timeout.ms", 20_000,
                "fetch.max.wait.ms", 500 + intervalMs, "max.partition.fetch.bytes", 65_536));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic), this);
            while (!stopped) {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> System.out.println("read " + record.key()));
            }
            printThrottle("fetch", consumer.metrics());
        }
    }

    private Map<String, Object> with(Map<String, Object> extra) {
        Map<String, Object> all = new HashMap<>(connection);
        all.putAll(extra);
        return all;
    }

    private static void printThrottle(String api, Map<MetricName, ? extends Metric> metrics) {
        metrics.forEach((name, metric) -> {
            if (name.name().equals(api + "-throttle-time-max")) {
                System.out.println("throttled " + api + " " + ((Double) metric.metricValue()).longValue());
            }
        });
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        System.out.println("assigned");
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
}
