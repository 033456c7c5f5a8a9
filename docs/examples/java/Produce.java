import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends each line of its input, such as "ann:tea", to the topic "orders". The text before the colon is the key. */
public class Produce {
    static final String SERVERS = System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:9092");

    public static void main(String[] arguments) throws IOException {
        // By default, the client retries by itself, and a retry neither repeats nor reorders records.
        Map<String, Object> settings = Map.of("bootstrap.servers", SERVERS);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var failures = new AtomicInteger();

        // Closing the producer waits until the outcome of every record is known.
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            String line;
            while ((line = input.readLine()) != null) {
                String[] parts = line.split(":", 2);
                var order = new ProducerRecord<>("orders", parts[0], parts.length == 2 ? parts[1] : "");
                // send() only puts the record into a buffer. The callback gets the outcome, usually on another thread.
                producer.send(order, (stored, error) -> {
                    if (error != null) {
                        failures.incrementAndGet();
                        System.err.println("the order of " + order.key() + " failed: " + error);
                    }
                });
            }
        }
        if (failures.get() > 0) {
            System.err.println("orders without an acknowledgement: " + failures);
            System.exit(1);
        }
        System.out.println("all orders are stored");
    }
}
