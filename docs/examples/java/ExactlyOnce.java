import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes exactly one record to the topic "invoices" for each record of the topic "orders".
 * The argument is the transactional id. Give each instance its own, and the same one again after a restart.
 */
public class ExactlyOnce {
    static final String SERVERS = System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:9092");
    static volatile boolean stop;

    public static void main(String[] arguments) throws InterruptedException {
        if (arguments.length != 1) {
            System.err.println("usage: java ExactlyOnce TRANSACTIONAL_ID");
            System.exit(1);
        }
        stopOnSignal();
        Map<String, Object> writing = Map.of("bootstrap.servers", SERVERS, "transactional.id", arguments[0]);
        Map<String, Object> reading = Map.of(
            "bootstrap.servers", SERVERS,
            "group.id", "billing",
            "auto.offset.reset", "earliest",
            "enable.auto.commit", false,
            "isolation.level", "read_committed");

        try (var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer())) {
            // This ends the open transaction of the previous producer with this id, and refuses its further writes.
            producer.initTransactions();
            consumer.subscribe(List.of("orders"));
            while (!stop) {
                // The consumer gives up partitions only inside poll(), when no transaction is open.
                var orders = consumer.poll(Duration.ofMillis(500));
                if (!orders.isEmpty()) {
                    copy(orders, consumer, producer);
                }
            }
        }
    }

    /** Commits the invoices together with the group's offsets, or else lets the consumer read the orders again. */
    static void copy(ConsumerRecords<String, String> orders, KafkaConsumer<String, String> consumer,
            KafkaProducer<String, String> producer) throws InterruptedException {
        producer.beginTransaction();
        try {
            for (var order : orders) {
                producer.send(new ProducerRecord<>("invoices", order.key(), "invoice for " + order.value()));
            }
            // The broker refuses the offsets if the group has gone on without this member.
            producer.sendOffsetsToTransaction(orders.nextOffsets(), consumer.groupMetadata());
            // The commit fails if any invoice was not delivered.
            producer.commitTransaction();
            System.out.println("invoices committed: " + orders.count());
        } catch (ProducerFencedException | AuthorizationException | TimeoutException error) {
            // This producer cannot go on, or the outcome is unknown. The next start continues at the right place.
            throw error;
        } catch (KafkaException error) {
            // After any other fatal error, the abort fails too and ends the program.
            producer.abortTransaction();
            System.err.println("aborted, and trying again: " + (error.getCause() == null ? error : error.getCause()));
            // An abort does not move the consumer back. Without this, the orders would be skipped.
            for (var partition : orders.partitions()) {
                consumer.seek(partition, orders.records(partition).get(0).offset());
            }
            Thread.sleep(1000);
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
