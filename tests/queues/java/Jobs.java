import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Future;
import java.util.stream.Stream;

import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** The records of a run with kills. Each value begins with a plan for the workers. */
final class Jobs {
    private static final int KEYS = 1000;
    private static final int BATCH_RECORDS = 100;
    private static final int BATCH_INTERVAL_MS = 200;
    /** Batches that are sent without a pause, so that the workers begin with a backlog. */
    private static final int FIRST_BATCHES = 30;
    private static final int MAX_DELAY_MS = 4000;

    private Jobs() {}

    /** Sends batches with each codec in turn, until standard input ends. */
    static void send(String bootstrap, String topic, long seed) throws Exception {
        Random random = new Random(seed);
        var producers = Stream.of("lz4", "zstd", "gzip", "snappy", "none").map(codec -> new KafkaProducer<>(
                Map.<String, Object>of("bootstrap.servers", bootstrap, "compression.type", codec, "linger.ms", "1000"),
                new StringSerializer(), new StringSerializer())).toList();
        Thread input = new Thread(() -> new java.util.Scanner(System.in).hasNextLine());
        input.setDaemon(true);
        input.start();
        for (int batch = 0; batch < FIRST_BATCHES || input.isAlive(); batch++) {
            var producer = producers.get(batch % producers.size());
            List<Future<?>> sent = new ArrayList<>();
            for (int at = 0; at < BATCH_RECORDS; at++) {
                sent.add(producer.send(job(topic, batch * BATCH_RECORDS + at, random)));
            }
            producer.flush();
            for (Future<?> one : sent) {
                one.get();
            }
            Thread.sleep(batch < FIRST_BATCHES ? 0 : BATCH_INTERVAL_MS);
        }
        producers.forEach(KafkaProducer::close);
    }

    private static ProducerRecord<String, String> job(String topic, int number, Random random) {
        int key = number < KEYS ? number : random.nextInt(KEYS);
        var record = new ProducerRecord<>(topic, "key-" + key, plan(random.nextInt(2000)) + ":" + number);
        if (random.nextInt(20) == 0) {
            long due = System.currentTimeMillis() + random.nextInt(MAX_DELAY_MS);
            record.headers().add("due", Long.toString(due).getBytes(UTF_8));
        }
        return record;
    }

    private static String plan(int lot) {
        if (lot < 1) {
            return "HA";
        }
        if (lot < 20) {
            return "R";
        }
        return lot < 200 ? List.of("RA", "RA", "RRA", "J", "RJ").get(lot % 5) : "A";
    }

    /** Waits until the group has finished all records. Then prints the topic and its letters. */
    static void report(String bootstrap, String group, String topic, String target, long boundSeconds) throws Exception {
        long end = System.nanoTime() + boundSeconds * 1_000_000_000;
        Map<String, String> lags = Share.lag(bootstrap, group);
        while (lags.isEmpty() || !lags.values().stream().allMatch(lag -> lag.endsWith("/0"))) {
            if (System.nanoTime() > end) {
                throw new IllegalStateException("records are unfinished (start offset and lag): " + lags);
            }
            Thread.sleep(1000);
            lags = Share.lag(bootstrap, group);
        }
        Topics.read(bootstrap, topic, record -> System.out.println("record " + record.offset() + " " + Workers.content(record)));
        Topics.read(bootstrap, target, letter -> System.out.println("letter " + Trial.header(letter, "offset") + " "
                + letter.timestamp() + " " + Trial.header(letter, "delivery.count") + " " + Workers.content(letter)));
    }
}
