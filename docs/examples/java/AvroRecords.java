import io.confluent.kafka.serializers.KafkaAvroDeserializer;
import io.confluent.kafka.serializers.KafkaAvroSerializer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.generic.GenericRecordBuilder;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes an Avro record to the topic "sales", and then prints that topic as a member of the group "reports". */
public class AvroRecords {
    static final String SERVERS = System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:9092");
    static final String REGISTRY = System.getenv().getOrDefault("SCHEMA_REGISTRY_URL", "http://127.0.0.1:7190");
    static final Schema SALE = new Schema.Parser().parse("""
        {"type": "record", "name": "Sale", "fields": [
            {"name": "item", "type": "string"},
            {"name": "price", "type": "int", "default": 0}
        ]}""");
    static volatile boolean stop;

    public static void main(String[] arguments) throws ExecutionException, InterruptedException {
        write();
        read();
    }

    static void write() throws ExecutionException, InterruptedException {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", SERVERS,
            "schema.registry.url", REGISTRY,
            "key.serializer", StringSerializer.class,
            // The serializer registers the schema under "sales-value", and fails if it is incompatible with the one there.
            "value.serializer", KafkaAvroSerializer.class);
        var sale = new GenericRecordBuilder(SALE).set("item", "tea").set("price", 3).build();
        try (var producer = new KafkaProducer<String, GenericRecord>(settings)) {
            // get() waits for the acknowledgement, and throws if the delivery fails.
            producer.send(new ProducerRecord<>("sales", sale)).get();
        }
    }

    static void read() {
        stopOnSignal();
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", SERVERS,
            "schema.registry.url", REGISTRY,
            "group.id", "reports",
            "auto.offset.reset", "earliest",
            "enable.auto.commit", false,
            "isolation.level", "read_committed",
            "key.deserializer", StringDeserializer.class,
            // Each record has the id of its schema, which the deserializer fetches from the registry.
            "value.deserializer", KafkaAvroDeserializer.class);
        try (var consumer = new KafkaConsumer<String, GenericRecord>(settings)) {
            consumer.subscribe(List.of("sales"));
            while (!stop) {
                // A record that cannot be decoded ends the program before its offset is committed, so it is not skipped.
                var sales = consumer.poll(Duration.ofMillis(500));
                for (var sale : sales) {
                    System.out.println(sale.value());
                }
                try {
                    consumer.commitSync(sales.nextOffsets());
                } catch (CommitFailedException | RebalanceInProgressException error) {
                    // The group is moving its partitions, and the next poll() joins it again.
                    System.err.println("these sales may be delivered again: " + error);
                }
            }
        }
    }

    /** After Ctrl-C or SIGTERM, the main thread gets up to 30 seconds to finish its records and to leave the group. */
    static void stopOnSignal() {
        var main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stop = true;
            try {
                main.join(30_000);
            } catch (InterruptedException error) {
                Thread.currentThread().interrupt();
            }
        }));
    }
}
