import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.serialization.StringSerializer;

/** One situation with dead letters. It has its own source topic, group and target. */
final class Trial {
    static final String NAME = "errors.deadletterqueue.topic.name";
    static final String COPY = "errors.deadletterqueue.copy.record.enable";
    static final String ENABLE = "errors.deadletterqueue.group.enable";
    /** Time after which an event counts as one that does not happen. */
    private static final Duration PATIENCE = Duration.ofSeconds(20);
    private static final Duration DELIVERY_BOUND = Duration.ofSeconds(120);

    final String bootstrap;
    final Admin admin;
    final String group;
    String source;
    String target;

    Trial(String bootstrap, Admin admin, String name) {
        this.bootstrap = bootstrap;
        this.admin = admin;
        group = name + "-workers";
        source = name;
        target = "dlq." + name;
    }

    void createTopic(String name, int partitions, String... settings) throws Exception {
        Map<String, String> named = new HashMap<>();
        for (int at = 0; at < settings.length; at += 2) {
            named.put(settings[at], settings[at + 1]);
        }
        NewTopic topic = new NewTopic(name, Optional.of(partitions), Optional.empty()).configs(named);
        admin.createTopics(List.of(topic)).all().get();
    }

    /** Creates the source and an enabled target with one partition each, and configures the group. */
    void prepare(String... groupSettings) throws Exception {
        createTopic(source, 1);
        createTopic(target, 1, ENABLE, "true");
        configure(groupSettings);
    }

    void configure(String... groupSettings) throws Exception {
        Share.set(bootstrap, group, groupSettings);
        Share.set(bootstrap, group, "share.auto.offset.reset", "earliest", NAME, target);
    }

    ProducerRecord<String, String> record(int partition, String value) {
        return new ProducerRecord<>(source, partition, "key", value);
    }

    /** Sends the records with lz4. */
    void send(List<ProducerRecord<String, String>> records) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "compression.type", "lz4");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (var sent : records.stream().map(producer::send).toList()) {
                sent.get();
            }
        }
    }

    KafkaShareConsumer<String, String> member() {
        var consumer = Share.consumer(bootstrap, group, "explicit", Map.of());
        consumer.subscribe(List.of(source));
        return consumer;
    }

    /** Polls until {@code count} records have come, and acknowledges each with {@code type} unless that is null. */
    static void receive(KafkaShareConsumer<String, String> member, int count, AcknowledgeType type) throws Exception {
        long end = System.nanoTime() + DELIVERY_BOUND.toNanos();
        for (int received = 0; received < count; ) {
            if (System.nanoTime() > end) {
                throw new IllegalStateException("only " + received + " of " + count + " deliveries");
            }
            for (var record : member.poll(Duration.ofMillis(200))) {
                received++;
                if (type != null) {
                    member.acknowledge(record, type);
                }
            }
            if (type != null) {
                member.commitSync();
            }
        }
    }

    void acknowledge(int count, AcknowledgeType type) throws Exception {
        try (var member = member()) {
            receive(member, count, type);
        }
    }

    /** Sends one record, and rejects it. */
    void reject(String value) throws Exception {
        send(List.of(record(0, value)));
        acknowledge(1, AcknowledgeType.REJECT);
    }

    /** The records of the target, as soon as it has {@code count}, or after {@link #PATIENCE}. */
    List<ConsumerRecord<String, String>> letters(int count) throws Exception {
        List<ConsumerRecord<String, String>> letters = new ArrayList<>();
        happens(() -> {
            letters.clear();
            if (admin.listTopics().names().get().contains(target)) {
                Topics.read(bootstrap, target, letters::add);
            }
            return letters.size() >= count;
        });
        return letters;
    }

    /** Key, value and headers of each letter. */
    String describeLetters(int count) throws Exception {
        var letters = letters(count);
        return letters.isEmpty() ? "no letter" : letters.stream().map(Trial::describe).collect(Collectors.joining(" | "));
    }

    /** The number of letters, and whether the group has finished its records. */
    String outcome(int count) throws Exception {
        int letters = letters(count).size();
        boolean finished = happens(() -> Share.lag(bootstrap, group).values().stream().allMatch(lag -> lag.endsWith("/0")));
        return letters + " letters, " + (finished ? "finished" : "unfinished");
    }

    static String header(ConsumerRecord<String, String> letter, String name) {
        return new String(letter.headers().lastHeader("__dlq.errors." + name).value(), UTF_8);
    }

    private static String describe(ConsumerRecord<String, String> letter) {
        String value = letter.value() != null && letter.value().length() > 20 ? letter.value().length() + " bytes" : letter.value();
        StringBuilder text = new StringBuilder("key=" + letter.key() + ", value=" + value);
        for (Header header : letter.headers()) {
            // Only dlog writes these two, and their values differ in each run.
            if (List.of("__dlq.errors.topic.id", "__dlq.errors.timestamp").contains(header.key())) {
                continue;
            }
            text.append(", ").append(header.key()).append('=').append(new String(header.value(), UTF_8));
        }
        return text.toString();
    }

    private static boolean happens(Callable<Boolean> condition) throws Exception {
        long end = System.nanoTime() + PATIENCE.toNanos();
        while (!condition.call()) {
            if (System.nanoTime() > end) {
                return false;
            }
            Thread.sleep(1000);
        }
        return true;
    }
}
