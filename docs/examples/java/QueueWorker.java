import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Works on the queue "mail", which reads the topic "orders". A job can be delivered twice, so it must be safe to repeat. */
public class QueueWorker {
    static final String SERVERS = System.getenv().getOrDefault("BOOTSTRAP_SERVERS", "127.0.0.1:9092");
    static volatile boolean stop;

    public static void main(String[] arguments) {
        stopOnSignal();
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", SERVERS,
            "group.id", "mail",
            "share.acknowledgement.mode", "explicit",
            // Take only as many jobs as you can finish within the queue's lease, which is 30 seconds by default.
            "max.poll.records", 20);

        try (var worker = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            worker.subscribe(List.of("orders"));
            while (!stop) {
                for (var job : worker.poll(Duration.ofMillis(500))) {
                    try {
                        sendMail(job);
                        worker.acknowledge(job, AcknowledgeType.ACCEPT);
                    } catch (IOException error) {
                        System.err.println("retrying later: " + error.getMessage());
                        worker.acknowledge(job, AcknowledgeType.RELEASE);
                    } catch (IllegalArgumentException error) {
                        System.err.println("rejected: " + error.getMessage());
                        worker.acknowledge(job, AcknowledgeType.REJECT);
                    }
                }
                // The commit returns an outcome for each partition, and does not throw if one of them fails.
                worker.commitSync().forEach((partition, failure) -> failure.ifPresent(error ->
                    System.err.println("jobs of partition " + partition.partition() + " may be delivered again: " + error)));
            }
        }
    }

    /** Stands for your own work. The item "spam" always fails, and "flaky" fails at the first attempt. */
    static void sendMail(ConsumerRecord<String, String> job) throws IOException {
        if ("spam".equals(job.value())) {
            throw new IllegalArgumentException("we do not sell spam");
        }
        if ("flaky".equals(job.value()) && job.deliveryCount().orElseThrow() == 1) {
            throw new IOException("the mail server is busy");
        }
        System.out.println("mailed " + job.value());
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
