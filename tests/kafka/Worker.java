import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Serves the queue `jobs` until it is killed: `Worker.java NAME SERVERS`. kafka_clients/queues.rs describes what it prints. */
public class Worker {
    public static void main(String[] arguments) throws Exception {
        String name = arguments[0];
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[1], "group.id", "jobs",
            "share.acknowledgement.mode", "explicit", "max.poll.records", 20);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("jobs"));
        while (true) {
            var records = consumer.poll(Duration.ofSeconds(1));
            for (var record : records) {
                Thread.sleep(5);
                boolean fails = fails(record.offset(), record.deliveryCount().get());
                System.out.print(name + (fails ? " releases " : " accepts ") + record.value() + "\n");
                consumer.acknowledge(record, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
            }
            consumer.commitSync().forEach((partition, error) -> {
                for (var record : records.records(partition.topicPartition())) {
                    if (error.isEmpty() && !fails(record.offset(), record.deliveryCount().get())) {
                        System.out.print(name + " confirmed " + record.value() + "\n");
                    }
                }
            });
        }
    }

    static boolean fails(long offset, int attempt) {
        return offset % 7 == 0 && attempt == 1;
    }
}
