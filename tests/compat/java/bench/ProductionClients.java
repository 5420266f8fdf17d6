import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The producers and consumer groups of the loads {@code production} and {@code everyday-java} of {@code cargo xtask bench}.
 *
 * <p>Reads commands from the standard input, with tabs between their words, and answers each with one line. Any error ends the
 * program.
 *
 * <pre>
 * production BOOTSTRAP TOPIC LOGIN_FILE
 * everyday BOOTSTRAP TOPIC           (default settings)
 * run RECORDS_PER_SECOND SECONDS     (a rate of 0 has no limit)
 * close
 * </pre>
 */
final class ProductionClients {
    private static final int PRODUCERS = 2;
    private static final int GROUPS = 2;
    /** Producers wait while a group is this many records behind, so that a run measures a rate that the groups sustain. */
    private static final long MAX_LAG_RECORDS = 200_000;
    private static final long TIMEOUT_SECONDS = 120;
    private static final Duration POLL = Duration.ofMillis(100);
    private static final long ORIGIN_NANOS = System.nanoTime();

    private final String topic;
    private final List<KafkaProducer<String, byte[]>> producers = new ArrayList<>();
    private final List<Group> groups = new ArrayList<>();
    private final AtomicLong sent = new AtomicLong();

    public static void main(String[] arguments) throws IOException, InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        ProductionClients clients = null;
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split("\t");
            String answer = "done";
            switch (words[0]) {
                case "production" -> clients = new ProductionClients(words[1], words[2], load(Path.of(words[3])), "lz4");
                case "everyday" -> clients = new ProductionClients(words[1], words[2], new Properties(), "none");
                case "run" -> answer = clients.run(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
                case "close" -> clients.close();
                default -> throw new IllegalArgumentException("unknown command: " + line);
            }
            System.out.println(answer);
        }
        System.exit(0);
    }

    private static Properties load(Path path) throws IOException {
        Properties settings = new Properties();
        try (var file = Files.newBufferedReader(path)) {
            settings.load(file);
        }
        return settings;
    }

    /** Starts the clients, and waits until each group is at the end of the topic. */
    private ProductionClients(String bootstrap, String topic, Properties settings, String compression) {
        this.topic = topic;
        settings.put("bootstrap.servers", bootstrap);
        for (int index = 0; index < GROUPS; index++) {
            groups.add(new Group((Properties) settings.clone(), topic));
        }
        groups.forEach(Group::start);
        settings.put("enable.idempotence", "true");
        settings.put("compression.type", compression);
        for (int index = 0; index < PRODUCERS; index++) {
            producers.add(new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer()));
        }
        producers.forEach(producer -> producer.partitionsFor(topic));
        await("the groups to get their partitions", () -> groups.stream().allMatch(group -> group.isReady));
    }

    /** Sends records, and waits until each group has all of them. Returns the figures as JSON. */
    private String run(int rate, int seconds) throws InterruptedException {
        groups.forEach(group -> group.latencies = rate > 0 ? LongStream.builder() : null);
        long sentBefore = sent.get();
        long began = nowMicros();
        long end = began + TimeUnit.SECONDS.toMicros(seconds);
        List<Thread> senders = IntStream.range(0, PRODUCERS).mapToObj(index -> new Thread(() -> send(index, rate, began, end))).toList();
        senders.forEach(Thread::start);
        for (Thread sender : senders) {
            sender.join();
        }
        await("each group to have each record once", () -> groups.stream().allMatch(group -> group.received == sent.get()));
        double elapsed = (Math.max(nowMicros(), end) - began) / 1e6;
        long records = sent.get() - sentBefore;
        String form = "{\"records\": %d, \"bytes\": %d, \"seconds\": %f, \"latency_us\": %s}";
        return String.format(Locale.ROOT, form, records, records * Events.BYTES, elapsed, rate > 0 ? percentiles() : "null");
    }

    /** Sends the share of one producer. A record carries the time at which it was due, so that a stall counts as latency. */
    private void send(int index, int rate, long began, long end) {
        var producer = producers.get(index);
        for (long number = index; nowMicros() < end; number += PRODUCERS) {
            long due = rate > 0 ? began + number * 1_000_000 / rate : nowMicros();
            while (nowMicros() < due) {
                LockSupport.parkNanos(TimeUnit.MICROSECONDS.toNanos(due - nowMicros()));
            }
            for (Group group : groups) {
                await("a group to catch up", () -> sent.get() - group.received < MAX_LAG_RECORDS);
            }
            producer.send(Events.record(topic, sent.getAndIncrement(), due), (metadata, error) -> exitOn(error));
        }
        producer.flush();
    }

    private String percentiles() {
        long[] sorted = groups.stream().flatMapToLong(group -> group.latencies.build()).sorted().toArray();
        int last = sorted.length - 1;
        String form = "{\"p50\": %d, \"p99\": %d, \"p99_9\": %d}";
        return String.format(Locale.ROOT, form, sorted[last / 2], sorted[last - last / 100], sorted[last - last / 1000]);
    }

    private void close() throws InterruptedException {
        groups.forEach(group -> group.isClosing = true);
        producers.forEach(KafkaProducer::close);
        for (Group group : groups) {
            group.join();
        }
    }

    private static long nowMicros() {
        return TimeUnit.NANOSECONDS.toMicros(System.nanoTime() - ORIGIN_NANOS);
    }

    private static void await(String subject, BooleanSupplier condition) {
        for (long waitedMs = 0; !condition.getAsBoolean(); waitedMs++) {
            if (waitedMs > TimeUnit.SECONDS.toMillis(TIMEOUT_SECONDS)) {
                throw new IllegalStateException("timed out waiting for " + subject);
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(1));
        }
    }

    private static void exitOn(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    /** A new consumer group with one member. */
    private static final class Group extends Thread {
        private final KafkaConsumer<byte[], byte[]> consumer;
        volatile boolean isReady;
        volatile boolean isClosing;
        volatile long received;
        /** In microseconds; null without a fixed rate. Other threads use it only while no record is in flight. */
        volatile LongStream.Builder latencies;

        Group(Properties settings, String topic) {
            settings.put("group.id", "production-" + UUID.randomUUID());
            consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            consumer.subscribe(List.of(topic));
        }

        @Override
        public void run() {
            while (consumer.assignment().isEmpty()) {
                consumer.poll(POLL);
            }
            consumer.assignment().forEach(consumer::position);
            isReady = true;
            while (!isClosing) {
                var records = consumer.poll(POLL);
                long now = nowMicros();
                if (latencies != null) {
                    records.forEach(record -> latencies.add(now - Events.dueMicros(record.value())));
                }
                received += records.count();
            }
            consumer.close();
        }
    }

    /** JSON records with keys. Their field names repeat and their ids are random, so they compress only in part. */
    private static final class Events {
        static final int BYTES = 200;
        private static final int KEYS = 50_000;
        private static final String PREFIX = "{\"due_us\":\"";
        private static final int DUE_DIGITS = 12;
        private static final List<String> TYPES = List.of("viewed", "added", "ordered", "paid", "shipped");
        private static final Random RANDOM = new Random(1);
        private static final byte[][] VALUES = IntStream.range(0, KEYS).mapToObj(Events::value).toArray(byte[][]::new);

        private static byte[] value(int key) {
            var text = new StringBuilder(PREFIX).append("0".repeat(DUE_DIGITS));
            text.append("\",\"id\":\"").append(new UUID(RANDOM.nextLong(), RANDOM.nextLong()));
            text.append("\",\"customer\":").append(key);
            text.append(",\"type\":\"").append(TYPES.get(RANDOM.nextInt(TYPES.size())));
            text.append("\",\"amount_cents\":").append(RANDOM.nextInt(100_000));
            text.append(",\"currency\":\"EUR\",\"page\":\"/catalog/products/");
            while (text.length() < BYTES - 2) {
                text.append(RANDOM.nextInt(10));
            }
            return text.append("\"}").toString().getBytes(StandardCharsets.US_ASCII);
        }

        static ProducerRecord<String, byte[]> record(String topic, long number, long dueMicros) {
            int key = (int) (number % KEYS);
            byte[] value = VALUES[key].clone();
            long rest = dueMicros;
            for (int digit = DUE_DIGITS - 1; digit >= 0; digit--, rest /= 10) {
                value[PREFIX.length() + digit] = (byte) ('0' + rest % 10);
            }
            return new ProducerRecord<>(topic, Integer.toString(key), value);
        }

        static long dueMicros(byte[] value) {
            return Long.parseLong(new String(value, PREFIX.length(), DUE_DIGITS, StandardCharsets.US_ASCII));
        }
    }
}
