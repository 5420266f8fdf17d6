import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.kafka.clients.consumer.AcknowledgeType.ACCEPT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.REJECT;
import static org.apache.kafka.clients.consumer.AcknowledgeType.RELEASE;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.AlterConfigsOptions;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;

/**
 * Asks a broker about dead letters (KIP-1191). Prints a line for each question: its name, a tab, and the answer. An answer
 * contains nothing that differs between two runs.
 */
final class Questions {
    private static final String PREFIX = "errors.deadletterqueue.topic.name.prefix";
    private static final String AUTO_CREATE = "errors.deadletterqueue.auto.create.topics.enable";
    private static final int THREADS = 10;

    private interface Question {
        String ask(Trial trial) throws Exception;
    }

    private final Map<String, Question> all = new LinkedHashMap<>();

    /** The set {@code defaults} is for a broker with its defaults. The other needs auto-creation and the prefix {@code dead-}. */
    static void ask(String bootstrap, String set) throws Exception {
        Questions questions = new Questions();
        if (set.equals("defaults")) {
            questions.aboutTargets();
            questions.aboutLetters();
            questions.aboutSettings();
        } else {
            questions.aboutCreation();
        }
        var threads = Executors.newFixedThreadPool(THREADS);
        try (Admin admin = Share.admin(bootstrap)) {
            Map<String, Future<String>> answers = new LinkedHashMap<>();
            questions.all.forEach((name, question) ->
                    answers.put(name, threads.submit(() -> answer(question, new Trial(bootstrap, admin, name)))));
            for (var answer : answers.entrySet()) {
                System.out.println(answer.getKey() + "\t" + answer.getValue().get());
            }
        } finally {
            threads.shutdownNow();
        }
    }

    private static String answer(Question question, Trial trial) throws Exception {
        try {
            return question.ask(trial);
        } catch (ExecutionException refusal) {
            System.err.println(trial.source + ": " + refusal.getCause().getMessage());
            return "refused: " + refusal.getCause().getClass().getSimpleName();
        }
    }

    private void aboutLetters() {
        all.put("reject", trial -> {
            trial.prepare();
            trial.reject("value");
            return trial.describeLetters(1) + "; " + trial.outcome(1);
        });
        all.put("accept", trial -> {
            trial.prepare();
            trial.send(List.of(trial.record(0, "value")));
            trial.acknowledge(1, ACCEPT);
            return trial.outcome(1);
        });
        all.put("limit-by-release", trial -> {
            trial.prepare("share.delivery.count.limit", "3");
            trial.send(List.of(trial.record(0, "value")));
            trial.acknowledge(3, RELEASE);
            return trial.describeLetters(1) + "; " + trial.outcome(1);
        });
        all.put("limit-by-expiry", Questions::expire);
        all.put("limit-by-close", trial -> {
            trial.prepare("share.delivery.count.limit", "2");
            trial.send(List.of(trial.record(0, "value")));
            trial.acknowledge(1, null);
            trial.acknowledge(1, null);
            return trial.describeLetters(1);
        });
        all.put("reject-after-release", trial -> {
            trial.prepare();
            trial.send(List.of(trial.record(0, "value")));
            trial.acknowledge(1, RELEASE);
            trial.acknowledge(1, REJECT);
            return "count " + Trial.header(trial.letters(1).get(0), "delivery.count");
        });
        all.put("copy", trial -> {
            trial.prepare(Trial.COPY, "true");
            trial.reject("value");
            return trial.describeLetters(1);
        });
        all.put("copy-of-tombstone", trial -> {
            trial.prepare(Trial.COPY, "true");
            trial.reject(null);
            return trial.describeLetters(1);
        });
        all.put("copies-of-a-batch", trial -> {
            trial.prepare(Trial.COPY, "true");
            trial.send(IntStream.range(0, 5).mapToObj(number -> trial.record(0, "v" + number)).toList());
            trial.acknowledge(5, REJECT);
            return trial.letters(5).stream().map(letter -> Trial.header(letter, "offset") + "=" + letter.value()).sorted().toList().toString();
        });
        all.put("headers-with-copy", trial -> originalHeaders(trial, "true"));
        all.put("headers-without-copy", trial -> originalHeaders(trial, "false"));
        all.put("timestamp", Questions::timestamp);
        all.put("partition", Questions::partitions);
        all.put("too-large", trial -> {
            trial.createTopic(trial.source, 1);
            trial.createTopic(trial.target, 1, Trial.ENABLE, "true", "max.message.bytes", "2000");
            trial.configure(Trial.COPY, "true");
            trial.reject(new java.util.Random(1).ints(20_000, 'a', 'z')
                    .collect(StringBuilder::new, StringBuilder::appendCodePoint, StringBuilder::append).toString());
            return trial.describeLetters(1);
        });
    }

    /** Two members hold the record in turn, and stay connected. */
    private static String expire(Trial trial) throws Exception {
        trial.prepare("share.delivery.count.limit", "2", "share.record.lock.duration.ms", "3000");
        trial.send(List.of(trial.record(0, "value")));
        try (var first = trial.member(); var second = trial.member()) {
            Trial.receive(first, 1, null);
            Trial.receive(second, 1, null);
            return trial.describeLetters(1);
        }
    }

    private static String originalHeaders(Trial trial, String copy) throws Exception {
        trial.prepare(Trial.COPY, copy);
        var record = trial.record(0, "value");
        record.headers().add("trace", "7".getBytes(UTF_8));
        trial.send(List.of(record));
        trial.acknowledge(1, REJECT);
        return trial.letters(1).get(0).headers().lastHeader("trace") == null ? "dropped" : "kept";
    }

    private static String timestamp(Trial trial) throws Exception {
        trial.prepare(Trial.COPY, "true");
        long begin = System.currentTimeMillis();
        trial.send(List.of(new ProducerRecord<>(trial.source, 0, begin - 3_600_000, "key", "value")));
        trial.acknowledge(1, REJECT);
        var letter = trial.letters(1).get(0);
        boolean isNew = begin <= letter.timestamp() && letter.timestamp() <= System.currentTimeMillis();
        return letter.timestampType() + (isNew ? ", new" : ", not new");
    }

    private static String partitions(Trial trial) throws Exception {
        trial.createTopic(trial.source, 5);
        trial.createTopic(trial.target, 3, Trial.ENABLE, "true");
        trial.configure();
        trial.send(IntStream.range(0, 5).mapToObj(partition -> trial.record(partition, "value")).toList());
        trial.acknowledge(5, REJECT);
        return trial.letters(5).stream().map(letter -> Trial.header(letter, "partition") + " to " + letter.partition()).sorted().toList().toString();
    }

    private void aboutTargets() {
        all.put("target-missing", trial -> {
            trial.createTopic(trial.source, 1);
            trial.configure();
            trial.reject("value");
            String before = trial.outcome(1);
            trial.createTopic(trial.target, 1, Trial.ENABLE, "true");
            return before + "; after its creation " + trial.outcome(1);
        });
        all.put("target-not-enabled", trial -> {
            trial.createTopic(trial.source, 1);
            trial.createTopic(trial.target, 1);
            trial.configure();
            trial.reject("value");
            String before = trial.outcome(1);
            alter(trial, new ConfigResource(ConfigResource.Type.TOPIC, trial.target), Trial.ENABLE, "true", false);
            return before + "; after enabling " + trial.outcome(1);
        });
        all.put("target-cleared", trial -> {
            trial.createTopic(trial.source, 1);
            trial.configure();
            trial.reject("value");
            Share.set(trial.bootstrap, trial.group, Trial.NAME, "");
            return trial.outcome(0);
        });
        all.put("target-with-wrong-prefix", trial -> rejectInto(trial, "letters"));
        all.put("target-as-source", trial -> {
            trial.source = trial.target;
            trial.createTopic(trial.target, 1, Trial.ENABLE, "true");
            trial.configure();
            trial.reject("value");
            return (trial.letters(2).size() - 1) + " letters";
        });
        all.put("target-compacted", trial -> {
            trial.createTopic(trial.source, 1);
            trial.createTopic(trial.target, 1, Trial.ENABLE, "true", "cleanup.policy", "compact");
            trial.configure();
            trial.reject("value");
            return trial.outcome(1);
        });
    }

    private static String rejectInto(Trial trial, String target) throws Exception {
        trial.target = target;
        trial.prepare();
        trial.reject("value");
        return trial.outcome(1);
    }

    private void aboutCreation() {
        all.put("auto-creation", trial -> {
            trial.target = "dead-created";
            trial.createTopic(trial.source, 1);
            trial.configure();
            trial.reject("value");
            String outcome = trial.outcome(1);
            var topic = trial.admin.describeTopics(List.of(trial.target)).allTopicNames().get().get(trial.target);
            var resource = new ConfigResource(ConfigResource.Type.TOPIC, trial.target);
            return outcome + "; " + topic.partitions().size() + " partitions; " + describe(trial, resource, Trial.ENABLE);
        });
        all.put("auto-created-timestamp-type", trial -> {
            trial.target = "dead-stamped";
            trial.createTopic(trial.source, 1);
            trial.configure();
            trial.reject("value");
            return trial.letters(1).get(0).timestampType().toString();
        });
        all.put("other-prefix", trial -> rejectInto(trial, "dead-letters"));
    }

    private void aboutSettings() {
        Map.of("internal", "__letters", "with-space", "dlq.a b", "too-long", "dlq." + "x".repeat(250), "empty", "").forEach(
                (kind, name) -> all.put("name-" + kind, trial -> alter(trial, group(trial), Trial.NAME, name, false)));
        all.put("copy-not-boolean", trial -> alter(trial, group(trial), Trial.COPY, "perhaps", false));
        all.put("enable-not-boolean", trial -> {
            trial.createTopic(trial.target, 1, Trial.ENABLE, "perhaps");
            return "accepted";
        });
        all.put("group-defaults", trial -> describe(trial, group(trial), Trial.NAME, Trial.COPY));
        all.put("group-settings", trial -> {
            trial.prepare(Trial.COPY, "true");
            // A broker of Kafka applies a change after the controller's answer.
            trial.reject("value");
            return describe(trial, group(trial), Trial.NAME, Trial.COPY);
        });
        all.put("topic-default", trial -> {
            trial.prepare();
            trial.send(List.of(trial.record(0, "value")));
            return describe(trial, new ConfigResource(ConfigResource.Type.TOPIC, trial.source), Trial.ENABLE);
        });
        all.put("broker-defaults", trial -> {
            String id = trial.admin.describeCluster().nodes().get().iterator().next().idString();
            return describe(trial, new ConfigResource(ConfigResource.Type.BROKER, id), PREFIX, AUTO_CREATE);
        });
        var cluster = new ConfigResource(ConfigResource.Type.BROKER, "");
        all.put("prefix-at-run-time", trial -> alter(trial, cluster, PREFIX, "dead-", true));
        all.put("auto-creation-at-run-time", trial -> alter(trial, cluster, AUTO_CREATE, "true", true));
        all.put("feature", trial -> {
            var features = trial.admin.describeFeatures().featureMetadata().get();
            return "level " + features.finalizedFeatures().get("share.version").maxVersionLevel()
                    + ", at most " + features.supportedFeatures().get("share.version").maxVersion();
        });
    }

    private static ConfigResource group(Trial trial) {
        return new ConfigResource(ConfigResource.Type.GROUP, trial.group);
    }

    private static String alter(Trial trial, ConfigResource resource, String name, String value, boolean validateOnly) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
        trial.admin.incrementalAlterConfigs(Map.of(resource, List.of(change)), new AlterConfigsOptions().validateOnly(validateOnly)).all().get();
        return "accepted";
    }

    private static String describe(Trial trial, ConfigResource resource, String... names) throws Exception {
        var settings = trial.admin.describeConfigs(List.of(resource)).all().get().get(resource);
        List<String> entries = new ArrayList<>();
        for (String name : names) {
            ConfigEntry entry = settings.get(name);
            entries.add(entry == null ? name + " is not listed" : name + "='" + entry.value() + "' " + entry.type() + " "
                    + entry.source() + (entry.isReadOnly() ? " read-only" : ""));
        }
        return String.join(", ", entries);
    }
}
