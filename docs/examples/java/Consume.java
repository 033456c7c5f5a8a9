import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the topic "orders" as a member of the group "shipping". The group handles each order at least once. */
public class Consume {
    static final String SERVERS = System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:9092");
    static volatile boolean stop;

    public static void main(String[] arguments) {
        stopOnSignal();
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", SERVERS,
            "group.id", "shipping",
            // This applies to partitions in which the group has committed nothing yet.
            "auto.offset.reset", "earliest",
            // By default, closing the consumer after an exception commits records that were not handled.
            "enable.auto.commit", false,
            // By default, the consumer also returns the records of aborted transactions.
            "isolation.level", "read_committed");

        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            while (!stop) {
                var orders = consumer.poll(Duration.ofMillis(500));
                for (var order : orders) {
                    System.out.println(order.key() + ":" + order.value());
                }
                // The consumer gives up partitions only inside poll(), so commit before the next one.
                try {
                    consumer.commitSync(orders.nextOffsets());
                } catch (CommitFailedException | RebalanceInProgressException error) {
                    // The group is moving its partitions, and the next poll() joins it again.
                    System.err.println("these orders may be delivered again: " + error);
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
