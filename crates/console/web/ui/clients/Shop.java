// Java's clients for the tests of the console: Shop BOOTSTRAP TASKS.
//
// TASKS is a JSON list; `programs.ts` describes its entries. The program ends with its standard input.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.DecoderFactory;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class Shop {
    static final ByteArrayDeserializer BYTES = new ByteArrayDeserializer();
    static final Duration POLL = Duration.ofMillis(500);
    static String bootstrap;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        for (JsonNode task : new ObjectMapper().readTree(arguments[1])) {
            new Thread(() -> {
                try {
                    switch (task.get("kind").asText()) {
                        case "consume" -> consume(task);
                        case "share" -> share(task);
                        default -> writeAvro(task);
                    }
                } catch (Exception error) {
                    System.out.println("error " + error);
                }
            }).start();
        }
        System.in.readAllBytes();
        Runtime.getRuntime().halt(0);
    }

    static Map<String, Object> settings(JsonNode task) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", bootstrap, "max.poll.records", 10));
        settings.put("group.id", task.get("group").asText());
        settings.put("client.id", task.get("client").asText());
        return settings;
    }

    static void consume(JsonNode task) throws Exception {
        var settings = settings(task);
        settings.put("auto.offset.reset", "earliest");
        settings.put("isolation.level", "read_committed");
        settings.put("enable.auto.commit", task.path("commits").asBoolean(true));
        settings.put("group.protocol", task.path("protocol").asText("classic"));
        if (!task.has("pauseMs")) settings.remove("max.poll.records");
        while (true) {
            try (var consumer = new KafkaConsumer<>(settings, BYTES, BYTES)) {
                consumer.subscribe(List.of(task.get("topic").asText()));
                long until = System.currentTimeMillis() + task.path("restartMs").asLong(Integer.MAX_VALUE);
                while (System.currentTimeMillis() < until) {
                    int count = consumer.poll(POLL).count();
                    Thread.sleep(count * (task.path("hangs").asBoolean() ? Integer.MAX_VALUE : task.path("pauseMs").asLong()));
                }
            }
        }
    }

    static void share(JsonNode task) throws Exception {
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            var group = new ConfigResource(ConfigResource.Type.GROUP, task.get("group").asText());
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(group, List.of(earliest))).all().get();
        }
        var settings = settings(task);
        settings.put("share.acquire.mode", "record_limit");
        var consumer = new KafkaShareConsumer<>(settings, BYTES, BYTES);
        consumer.subscribe(List.of(task.get("topic").asText()));
        while (true) Thread.sleep(consumer.poll(POLL).count() * task.path("pauseMs").asLong());
    }

    /** Writes a value that is given in Avro's JSON encoding: plain, and with the prefix of a schema registry. */
    static void writeAvro(JsonNode task) throws Exception {
        var schema = new Schema.Parser().parse(task.get("schema").toString());
        Object value = new GenericDatumReader<>(schema).read(null, DecoderFactory.get().jsonDecoder(schema, task.get("value").asText()));
        var serializer = new ByteArraySerializer();
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap), serializer, serializer)) {
            for (byte[] prefix : List.of(new byte[0], new byte[] {0, 0, 0, 0, 42})) {
                var bytes = new ByteArrayOutputStream();
                bytes.write(prefix);
                new GenericDatumWriter<>(schema).write(value, EncoderFactory.get().directBinaryEncoder(bytes, null));
                producer.send(new ProducerRecord<>(task.get("topic").asText(), 0, "o-1".getBytes(), bytes.toByteArray())).get();
            }
        }
        System.out.println("written");
    }
}
