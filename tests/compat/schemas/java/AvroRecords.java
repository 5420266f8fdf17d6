import com.fasterxml.jackson.databind.JsonNode;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchemaUtils;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.SchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.apache.flink.formats.avro.registry.confluent.ConfluentSchemaRegistryCoder;

/**
 * Avro records with Confluent's registry client. Flink's jar lacks Confluent's serializers. Flink's own coder reads the prefix, but
 * cannot register references, so this class writes the prefix.
 */
final class AvroRecords {
    private static final int CACHED_SCHEMAS = 100;

    private final SchemaRegistryClient registry;

    AvroRecords(String url) {
        Map<String, String> given = System.getenv();
        registry = new CachedSchemaRegistryClient(url, CACHED_SCHEMAS, Map.of(
                "basic.auth.credentials.source", "USER_INFO",
                "basic.auth.user.info", given.get("COMPAT_USER") + ":" + given.get("COMPAT_PASSWORD"),
                "schema.registry.ssl.truststore.type", "PEM",
                "schema.registry.ssl.truststore.location", given.get("COMPAT_CA")));
    }

    /** Registers the schemas of a topic, and encodes its values with the last one. */
    List<byte[]> encode(JsonNode topic) throws IOException, RestClientException {
        AvroSchema schema = null;
        int id = 0;
        for (JsonNode given : topic.get("schemas")) {
            schema = parse(given);
            id = registry.register(given.get("subject").asText(), schema);
        }
        List<byte[]> records = new ArrayList<>();
        for (JsonNode value : topic.get("values")) {
            var bytes = new ByteArrayOutputStream();
            bytes.write(0);
            new DataOutputStream(bytes).writeInt(id);
            Object record = AvroSchemaUtils.toObject(value.toString(), schema);
            new GenericDatumWriter<>(schema.rawSchema()).write(record, EncoderFactory.get().directBinaryEncoder(bytes, null));
            records.add(bytes.toByteArray());
        }
        return records;
    }

    /** The value of a record as JSON. */
    String decode(byte[] record) throws IOException {
        var bytes = new ByteArrayInputStream(record);
        Schema schema = new ConfluentSchemaRegistryCoder(registry).readSchema(bytes);
        return new GenericDatumReader<>(schema).read(null, DecoderFactory.get().binaryDecoder(bytes, null)).toString();
    }

    /** The HTTP status, if an answer of the registry caused the failure. */
    static Integer status(Throwable failure) {
        if (failure instanceof RestClientException refusal) {
            return refusal.getStatus();
        }
        return failure.getCause() == null ? null : status(failure.getCause());
    }

    private AvroSchema parse(JsonNode given) {
        List<SchemaReference> references = new ArrayList<>();
        for (JsonNode one : given.get("references")) {
            references.add(new SchemaReference(one.get("name").asText(), one.get("subject").asText(), one.get("version").asInt()));
        }
        return (AvroSchema) registry.parseSchema(AvroSchema.TYPE, given.get("text").asText(), references).orElseThrow();
    }
}
