import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;

/** Clients that always do the same, whatever happens to the cluster. */
final class Steady {
    private Steady() {}

    /** An input for each partition, again and again, whatever is under way; all of them must be acknowledged. */
    static void send(Worker worker) {
        String topic = worker.prefix + "-in";
        long every = TimeUnit.MILLISECONDS.toNanos(Long.parseLong((String) worker.given.getOrDefault("every.ms", "50")));
        worker.given.remove("every.ms");
        KafkaProducer<String, String> producer = worker.producer(Map.of());
        int partitions = Worker.patient(() -> producer.partitionsFor(topic)).size();
        long due = System.nanoTime();
        while (!worker.stopped) {
            for (int partition = 0; partition < partitions; partition++) {
                long value = worker.value();
                ProducerRecord<String, String> record = new ProducerRecord<>(topic, partition, null, Long.toString(value));
                worker.send(producer, record, History.send(History.log(topic, partition), value));
            }
            // Late once, it does not hurry afterwards.
            due = Math.max(due + every, System.nanoTime());
            for (long left = due - System.nanoTime(); left > 0; left = due - System.nanoTime()) {
                LockSupport.parkNanos(left);
            }
        }
        producer.close();
    }

    /** Reads the inputs as the only member of a group, and commits its offsets. */
    static void listen(Worker worker) {
        KafkaConsumer<String, String> consumer = worker.consumer(worker.prefix + "-" + worker.id, "read_committed", Map.of());
        consumer.subscribe(List.of(worker.prefix + "-in"));
        while (!worker.stopped) {
            long began = History.now();
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
            worker.history.poll(began, "read_committed", records);
            if (!records.isEmpty()) {
                consumer.commitAsync();
            }
        }
        consumer.close();
    }

    /** Reads every topic from its first record on. */
    static void watch(Worker worker) {
        KafkaConsumer<String, String> consumer = worker.reader();
        List<TopicPartition> all = new ArrayList<>();
        Worker.patient(consumer::listTopics).forEach((topic, partitions) -> {
            for (PartitionInfo at : partitions) {
                if (topic.startsWith(worker.prefix + "-")) {
                    all.add(new TopicPartition(topic, at.partition()));
                }
            }
        });
        consumer.assign(all);
        consumer.seekToBeginning(all);
        worker.history.ok(History.logs("assign", all));
        String isolation = (String) worker.given.getOrDefault("isolation.level", "read_uncommitted");
        while (!worker.stopped) {
            long began = History.now();
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
            worker.history.poll(began, isolation, records);
        }
        consumer.close();
    }
}
