import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The speed of Kafka's own producer, for docs/reference/BENCHMARKS.md. Arguments: SERVERS RECORDS RECORD-BYTES BATCH-BYTES. */
public class Throughput {
    public static void main(String[] arguments) {
        int records = Integer.parseInt(arguments[1]);
        byte[] value = new byte[Integer.parseInt(arguments[2])];
        new Random(1).nextBytes(value);
        var settings = Map.<String, Object>of("bootstrap.servers", arguments[0], "batch.size", arguments[3]);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            // The first round warms the JVM up.
            for (int round = 0; round < 4; round++) {
                var acknowledged = new AtomicInteger();
                long began = System.nanoTime();
                for (int sent = 0; sent < records; sent++) {
                    producer.send(new ProducerRecord<>("java", value), (stored, error) -> acknowledged.addAndGet(error == null ? 1 : 0));
                }
                producer.flush();
                System.out.printf("%.0f records/s%n", acknowledged.get() * 1e9 / (System.nanoTime() - began));
            }
        }
    }
}
