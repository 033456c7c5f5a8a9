import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A producer and a consumer of each group protocol go on while their broker is cut off from the other brokers. All timeouts of the
 * clients have their defaults. cut_off.py does the same with librdkafka.
 *
 * <p>The arguments are a topic with one partition, and the brokers. The program prints "working", and writes numbers until its input
 * ends. Then it writes "last", and ends when both consumers have read every record and have committed the end of the partition.
 */
public class CutOff {
    /** Shorter than the time limit of the test, so that the error names the client that is stuck. */
    static final Duration DEADLINE = Duration.ofSeconds(50);
    static String topic;
    static String servers;
    static KafkaProducer<String, String> producer;
    static List<Member> members;
    static int sent;

    record Member(String protocol, KafkaConsumer<String, String> consumer, Set<String> found) {
        static Member of(String protocol) {
            Map<String, Object> settings = Map.of(
                "bootstrap.servers", servers,
                "group.id", topic + "-" + protocol,
                "group.protocol", protocol,
                "auto.offset.reset", "earliest");
            var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of(topic));
            return new Member(protocol, consumer, new HashSet<>());
        }

        /** Whether it has read every record, and has committed that. */
        boolean finishes() {
            if (found.size() < sent) {
                return false;
            }
            try {
                consumer.commitSync(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(sent)), Duration.ofSeconds(5));
                return true;
            } catch (CommitFailedException | RebalanceInProgressException | RetriableException error) {
                System.err.println("the " + protocol + " consumer repeats a commit: " + error);
                return false;
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        topic = arguments[0];
        servers = arguments[1];
        Map<String, Object> settings = Map.of("bootstrap.servers", servers);
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        members = List.of(Member.of("classic"), Member.of("consumer"));
        deliver("0");
        System.out.println("working");

        var input = new FutureTask<>(System.in::readAllBytes);
        Thread reader = new Thread(input);
        reader.setDaemon(true);
        reader.start();
        while (!input.isDone()) {
            send(String.valueOf(sent));
            poll();
            Thread.sleep(20);
        }
        deliver("last");
    }

    static Future<RecordMetadata> send(String value) {
        sent++;
        return producer.send(new ProducerRecord<>(topic, 0, null, value));
    }

    static void poll() {
        for (Member member : members) {
            for (var record : member.consumer().poll(Duration.ofMillis(20))) {
                member.found().add(record.value());
            }
        }
    }

    /** Sends a record, and waits until both consumers have finished with it and with all before it. */
    static void deliver(String value) throws Exception {
        long end = System.nanoTime() + DEADLINE.toNanos();
        var acknowledged = send(value);
        while (!acknowledged.isDone()) {
            pollBefore(end, "the producer has no acknowledgement of record " + value);
        }
        acknowledged.get();
        for (Member member : members) {
            while (!member.finishes()) {
                String read = member.found().size() + " of " + sent;
                pollBefore(end, "the " + member.protocol() + " consumer has not committed, and has read " + read);
            }
        }
    }

    static void pollBefore(long end, String failure) {
        if (System.nanoTime() - end > 0) {
            throw new AssertionError(failure);
        }
        poll();
    }
}
