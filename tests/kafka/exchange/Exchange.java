import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Kafka's own client, as a driver of tests/external/kafka_clients/exchange.rs. */
public class Exchange {
    static final String TOPIC = "exchange";

    public static void main(String[] arguments) {
        if (arguments[1].equals("consume")) {
            try {
                consume(arguments[0], arguments[2], Integer.parseInt(arguments[3]));
            } catch (KafkaException exception) {
                // The launcher of source files cannot print an exception that another thread has made.
                exception.printStackTrace();
                System.exit(1);
            }
            return;
        }
        for (String codec : List.of(arguments).subList(3, arguments.length)) {
            produce(arguments[0], arguments[2], codec);
        }
    }

    static Map<String, Object> settings(String servers, Map<String, String> others) {
        var settings = new HashMap<String, Object>(others);
        settings.put("bootstrap.servers", servers);
        if (System.getenv("LOGIN") != null) {
            var login = System.getenv("LOGIN").split(" ", 4);
            var module = login[0].equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
            settings.put("security.protocol", "SASL_SSL");
            settings.put("sasl.mechanism", login[0]);
            settings.put("sasl.jaas.config", "org.apache.kafka.common.security.%s required username=\"%s\" password=\"%s\";"
                .formatted(module, login[1], login[2]));
            settings.put("ssl.truststore.type", "PEM");
            settings.put("ssl.truststore.location", login[3]);
        }
        return settings;
    }

    static void produce(String servers, String lines, String codec) {
        var settings = settings(servers, Map.of("compression.type", codec));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            lines.lines().map(line -> line.split(":", 2)).forEach(parts -> {
                var record = new ProducerRecord<>(TOPIC, parts[0].isEmpty() ? null : parts[0], parts[1].isEmpty() ? null : parts[1]);
                record.headers().add("codec", codec.getBytes());
                producer.send(record);
            });
        }
    }

    static void consume(String servers, String group, int count) {
        var settings = settings(servers, Map.of("group.id", group, "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(TOPIC));
            while (count > 0) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    var header = record.headers().toArray()[0];
                    System.out.println(String.join(" ", "" + record.offset(), Objects.toString(record.key(), "NULL"),
                        Objects.toString(record.value(), "NULL"), header.key() + "=" + new String(header.value())));
                    count--;
                }
            }
            consumer.commitSync();
        }
    }
}
