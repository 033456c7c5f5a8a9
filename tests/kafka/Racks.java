import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads consecutive numbers in a rack, up to the record "end": `Racks.java RACK SERVERS`. */
public class Racks {
    static final TopicPartition PARTITION = new TopicPartition("racks", 0);

    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[1], "client.rack", arguments[0], "auto.offset.reset", "none");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(PARTITION));
            consumer.seek(PARTITION, 0);
            int count = 0;
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    if (record.value().equals("end")) {
                        System.out.println(count);
                        return;
                    }
                    if (Integer.parseInt(record.value()) != count) {
                        throw new AssertionError(record.value() + " instead of " + count);
                    }
                    count++;
                }
            }
        }
    }
}
