import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A worker with default settings. {@code tests/clients/src/queues/slow/pool.rs} describes its jobs and lines. */
final class SlowWorker {
    private SlowWorker() {}

    /** Works until standard input ends. {@code settings} are names and values in turn. */
    static void run(String bootstrap, String group, String[] settings) throws Exception {
        Thread input = new Thread(() -> {
            new java.util.Scanner(System.in).hasNextLine();
            Runtime.getRuntime().halt(0);
        });
        input.setDaemon(true);
        input.start();
        Map<String, Object> all = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "group.id", group));
        for (int at = 0; at < settings.length; at += 2) {
            all.put(settings[at], settings[at + 1]);
        }
        try (var consumer = new KafkaShareConsumer<>(all, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(group));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    process(record.value());
                }
            }
        }
    }

    private static void process(String job) throws InterruptedException {
        System.out.println("start " + job + " " + System.currentTimeMillis());
        long ms = Long.parseLong(job.split(" ")[1]);
        if (ms == 0) {
            Runtime.getRuntime().halt(9);
        }
        Thread.sleep(ms);
        System.out.println("done " + job + " " + System.currentTimeMillis());
    }
}
