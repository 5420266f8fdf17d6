import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * For {@code cargo xtask mirror}: {@code BOOTSTRAP TOPIC}. Writes three values to both partitions: one in a committed transaction,
 * one in a transaction that stays open, and one without a transaction.
 */
final class OpenTransaction {
    private OpenTransaction() {}

    public static void main(String[] words) throws Exception {
        var transactional = producer(words[0], Map.of("transactional.id", "open", "transaction.timeout.ms", 900_000));
        transactional.initTransactions();
        transactional.beginTransaction();
        send(transactional, words[1], "committed");
        transactional.commitTransaction();
        transactional.beginTransaction();
        send(transactional, words[1], "open");
        send(producer(words[0], Map.of()), words[1], "behind");
        // Closing the producer would abort its transaction.
        Runtime.getRuntime().halt(0);
    }

    private static KafkaProducer<String, String> producer(String bootstrap, Map<String, Object> own) {
        Map<String, Object> all = new HashMap<>(own);
        all.put("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(all, new StringSerializer(), new StringSerializer());
    }

    private static void send(KafkaProducer<String, String> producer, String topic, String value) throws Exception {
        for (int partition = 0; partition < 2; partition++) {
            producer.send(new ProducerRecord<>(topic, partition, null, value)).get();
        }
    }
}
