import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads what tiered.py has written, with a pause in the middle. */
public class Tiered {
    static final TopicPartition PARTITION = new TopicPartition("tiered", 0);
    static final long FIRST_TIME = 1_700_000_000_000L;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "isolation.level", "read_committed",
            "auto.offset.reset", "none", "max.partition.fetch.bytes", 65536, "max.poll.records", 1);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(PARTITION));
            consumer.seekToBeginning(List.of(PARTITION));
            for (int number : IntStream.range(0, 3000).filter(n -> n / 100 % 3 != 1).toArray()) {
                check(next(consumer), number);
                if (number == 500) {
                    System.out.println("paused");
                    System.in.readAllBytes();
                }
            }
            consumer.seek(PARTITION, consumer.offsetsForTimes(Map.of(PARTITION, FIRST_TIME + 77)).get(PARTITION).offset());
            check(next(consumer), 77);
        }
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", arguments[0]))) {
            long end = offset(admin, OffsetSpec.latest());
            check(offset(admin, OffsetSpec.earliest()), 0);
            check(offset(admin, OffsetSpec.earliestLocal()), end);
            check(offset(admin, OffsetSpec.latestTiered()), end - 1);
        }
    }

    static int next(KafkaConsumer<String, String> consumer) {
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                return Integer.parseInt(record.value());
            }
        }
    }

    static long offset(Admin admin, OffsetSpec spec) throws Exception {
        return admin.listOffsets(Map.of(PARTITION, spec)).partitionResult(PARTITION).get().offset();
    }

    static void check(long found, long expected) {
        if (found != expected) {
            throw new AssertionError(found + " instead of " + expected);
        }
    }
}
