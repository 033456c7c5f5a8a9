import com.google.protobuf.*;
import com.google.protobuf.util.JsonFormat;
import io.confluent.connect.avro.AvroConverter;
import io.confluent.connect.avro.AvroData;
import io.confluent.kafka.schemaregistry.avro.*;
import io.confluent.kafka.schemaregistry.client.*;
import io.confluent.kafka.schemaregistry.protobuf.*;
import io.confluent.kafka.serializers.*;
import io.confluent.kafka.serializers.protobuf.*;
import java.nio.file.*;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.*;
import javax.net.ssl.*;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.connect.json.JsonConverter;

/** The Java side of schemas.py. It answers `write CODEC TOPIC JSON` with the offset, and `read CODEC TOPIC COUNT` with the values. */
public class Schemas {
    static Map<String, Object> settings;

    public static void main(String[] arguments) throws Exception {
        trust(arguments[2]);
        settings = Map.of("schema.registry.url", arguments[1], "basic.auth.credentials.source", "USER_INFO",
            "basic.auth.user.info", "shop:secret");
        Map<String, Object> kafka = Map.of("bootstrap.servers", arguments[0], "security.protocol", "SASL_SSL",
            "ssl.truststore.type", "PEM", "ssl.truststore.location", arguments[2], "sasl.mechanism", "SCRAM-SHA-256",
            "sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username=shop password=secret;",
            "fetch.max.wait.ms", 10);
        try (var producer = new KafkaProducer<>(kafka, new ByteArraySerializer(), new ByteArraySerializer());
             var consumer = new KafkaConsumer<>(kafka, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            for (var lines = new Scanner(System.in); lines.hasNextLine();) {
                var words = lines.nextLine().split(" ", 4);
                String codec = words[1], topic = words[2];
                // A new client has nothing cached.
                var registry = new CachedSchemaRegistryClient(List.of(arguments[1].split(",")), 100,
                    List.of(new AvroSchemaProvider(), new ProtobufSchemaProvider()), settings);
                if (words[0].equals("write")) {
                    var record = new ProducerRecord<byte[], byte[]>(topic, encode(registry, codec, topic, words[3]));
                    System.out.println(producer.send(record).get().offset());
                    continue;
                }
                var partition = new TopicPartition(topic, 0);
                consumer.assign(List.of(partition));
                consumer.seek(partition, 0);
                var values = new ArrayList<String>();
                while (values.size() < Integer.parseInt(words[3])) {
                    for (var record : consumer.poll(Duration.ofSeconds(1))) values.add(decode(registry, codec, topic, record.value()));
                }
                System.out.println(values);
            }
        }
    }

    /** This version of the registry's client reads no PEM files. */
    static void trust(String file) throws Exception {
        var store = KeyStore.getInstance("PKCS12");
        store.load(null);
        store.setCertificateEntry("nodes", CertificateFactory.getInstance("X.509").generateCertificate(Files.newInputStream(Path.of(file))));
        var managers = TrustManagerFactory.getInstance("PKIX");
        managers.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, managers.getTrustManagers(), null);
        SSLContext.setDefault(context);
    }

    /** Builds a value of the latest schema. The serializer registers that schema again, in its own spelling. */
    static byte[] encode(SchemaRegistryClient registry, String codec, String topic, String json) throws Exception {
        var schema = registry.getSchemaById(registry.getLatestSchemaMetadata(topic + "-value").getId());
        if (schema instanceof ProtobufSchema protobuf) {
            var message = protobuf.newMessageBuilder("shop.Order");
            JsonFormat.parser().merge(json, message);
            return new KafkaProtobufSerializer<Message>(registry, settings).serialize(topic, message.build());
        }
        var value = AvroSchemaUtils.toObject(json, (AvroSchema) schema);
        if (codec.equals("avro")) return new KafkaAvroSerializer(registry, settings).serialize(topic, value);
        var data = new AvroData(1).toConnectData(((AvroSchema) schema).rawSchema(), value);
        return converter(registry).fromConnectData(topic, data.schema(), data.value());
    }

    static String decode(SchemaRegistryClient registry, String codec, String topic, byte[] bytes) throws Exception {
        if (codec.equals("avro")) return new KafkaAvroDeserializer(registry, settings).deserialize(topic, bytes).toString();
        if (codec.equals("protobuf")) {
            var message = new KafkaProtobufDeserializer<Message>(registry, settings).deserialize(topic, bytes);
            return JsonFormat.printer().omittingInsignificantWhitespace().print(message);
        }
        var data = converter(registry).toConnectData(topic, bytes);
        var json = new JsonConverter();
        json.configure(Map.of("schemas.enable", false), false);
        return new String(json.fromConnectData(topic, data.schema(), data.value()));
    }

    static AvroConverter converter(SchemaRegistryClient registry) {
        var converter = new AvroConverter(registry);
        converter.configure(settings, false);
        return converter;
    }
}
