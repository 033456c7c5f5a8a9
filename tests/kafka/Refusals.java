import java.util.ArrayList;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends consecutive numbers in batches of one record, with a record between them that the topic refuses, and prints how many they
 * were: `Refusals.java SERVERS`.
 */
public class Refusals {
    static final String TOPIC = "refusals";
    static final int RECORDS = 40;
    static final long DAY = 86_400_000;

    record Reason(String name, ProducerRecord<String, String> bad, String error) {}

    static int written = 0;

    /** A value with the schema id 1, which is too long to share a batch. */
    static String framed(int number) {
        return "\0\0\0\0\1" + String.format("%0100d", number);
    }

    static ProducerRecord<String, String> at(long time) {
        return new ProducerRecord<>(TOPIC, 0, time, "k", framed(0));
    }

    public static void main(String[] arguments) throws Exception {
        long now = System.currentTimeMillis();
        Reason[] reasons = {
            new Reason("size", new ProducerRecord<>(TOPIC, "k", framed(0).repeat(100)), "RecordTooLargeException"),
            new Reason("key", new ProducerRecord<>(TOPIC, framed(0)), "InvalidRecordException"),
            new Reason("schema", new ProducerRecord<>(TOPIC, "k", "x".repeat(100)), "InvalidRecordException"),
            new Reason("past", at(now - DAY), "InvalidTimestampException"),
            new Reason("future", at(now + DAY), "InvalidTimestampException"),
        };
        for (var reason : reasons) {
            for (int position : new int[] {0, RECORDS / 2, RECORDS}) {
                run(arguments[0], reason, position);
            }
        }
        System.out.println(written);
    }

    static void run(String servers, Reason reason, int position) throws Exception {
        // A stall ends as a timeout of good records.
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers, "batch.size", 0, "linger.ms", 0, "request.timeout.ms", 20_000, "delivery.timeout.ms", 20_000);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            var results = new ArrayList<Future<RecordMetadata>>();
            for (int index = 0; index <= RECORDS; index++) {
                results.add(producer.send(index == position ? reason.bad() : new ProducerRecord<>(TOPIC, "k" + written, framed(written++))));
            }
            for (int index = 0; index <= RECORDS; index++) {
                String error = "none";
                try {
                    results.get(index).get();
                } catch (ExecutionException failed) {
                    error = failed.getCause().getClass().getSimpleName();
                }
                if (!error.equals(index == position ? reason.error() : "none")) {
                    throw new AssertionError(reason.name() + " at " + position + ": record " + index + " has the error " + error);
                }
            }
        }
    }
}
