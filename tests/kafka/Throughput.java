import java.util.Arrays;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The speed of Kafka's own producer, as docs/reference/WORKLOADS.md describes it.
 * Arguments: SERVERS RECORDS RECORD-BYTES BATCH-BYTES [RATE SECONDS [WARM-UP-SECONDS]].
 */
public class Throughput {
    private static final int KEY_BYTES = 16;
    private static final long SECOND = 1_000_000_000L;

    public static void main(String[] arguments) {
        if (arguments.length < 4 || arguments.length == 5 || arguments.length > 7) {
            throw new IllegalArgumentException("the arguments are SERVERS RECORDS RECORD-BYTES BATCH-BYTES [RATE SECONDS [WARM-UP-SECONDS]]");
        }
        int records = Integer.parseInt(arguments[1]);
        byte[] value = new byte[Integer.parseInt(arguments[2])];
        new Random(1).nextBytes(value);
        var settings = Map.<String, Object>of("bootstrap.servers", arguments[0], "batch.size", arguments[3]);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            if (arguments.length > 4) {
                int rate = Integer.parseInt(arguments[4]);
                int seconds = Integer.parseInt(arguments[5]);
                int warmUp = arguments.length > 6 ? Integer.parseInt(arguments[6]) : 5;
                if (records < 1 || rate < 0 || seconds < 1 || warmUp < 1) {
                    throw new IllegalArgumentException("RATE must be at least 0, and RECORDS and both times at least 1");
                }
                sendKeyed(producer, value, records, rate, warmUp);
                System.out.println(sendKeyed(producer, value, records, rate, seconds));
                return;
            }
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

    /** Sends at most `records` records with random keys, and returns the figures. It throws if one is not acknowledged. */
    private static String sendKeyed(KafkaProducer<byte[], byte[]> producer, byte[] value, int records, int rate, int seconds) {
        int most = rate == 0 ? records : (int) Math.min(records, (long) rate * seconds);
        long[] latencies = new long[rate == 0 ? 0 : most];
        var acknowledged = new AtomicInteger();
        var failure = new AtomicReference<Exception>();
        var random = new Random();
        long began = System.nanoTime();
        int sent = 0;
        while (sent < most && failure.get() == null && (rate > 0 || System.nanoTime() - began < seconds * SECOND)) {
            int number = sent++;
            // A latency counts from this time, so a stall that blocks the producer is not hidden.
            long due = rate == 0 ? began : began + number * SECOND / rate;
            while (rate > 0 && due - System.nanoTime() > 0) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            byte[] key = new byte[KEY_BYTES];
            random.nextBytes(key);
            producer.send(new ProducerRecord<>("java", key, value), (stored, error) -> {
                if (error != null) {
                    failure.compareAndSet(null, error);
                    return;
                }
                if (rate > 0) {
                    latencies[number] = System.nanoTime() - due;
                }
                acknowledged.incrementAndGet();
            });
        }
        producer.flush();
        double took = (System.nanoTime() - began) / 1e9;
        if (acknowledged.get() != sent) {
            throw new IllegalStateException(acknowledged.get() + " of " + sent + " records were acknowledged", failure.get());
        }
        String reached = String.format("%.0f records/s for %.1f s", sent / took, took);
        if (rate == 0) {
            return String.format("%s, %.1f MB/s", reached, sent / took * (KEY_BYTES + value.length) / 1e6);
        }
        Arrays.sort(latencies);
        return String.format("%s, p50 %.1f ms, p99 %.1f ms, max %.1f ms",
                reached, latencies[sent / 2] / 1e6, latencies[(int) (sent * 99L / 100)] / 1e6, latencies[sent - 1] / 1e6);
    }
}
