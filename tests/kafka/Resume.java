import java.lang.reflect.Field;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The steps of Flink's exactly-once sink: one producer writes a transaction, and another one commits it with the stored identity,
 * without ever initializing itself. Each transaction has one record, whose value is the name of the step.
 *
 * <p>The arguments are a topic, the brokers and their number. The program prints "checkpointed", and goes on when its input ends.
 */
public class Resume {
    static String topic;
    static String servers;

    /** What Flink stores in a checkpoint. */
    record Stored(String transactionalId, Object identity) {}

    public static void main(String[] arguments) throws Exception {
        topic = arguments[0];
        servers = arguments[1];
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", servers))) {
            admin.createTopics(List.of(new NewTopic(topic, 1, Short.parseShort(arguments[2])))).all().get();
        }
        Stored twice = write("twice");
        restore(twice);
        restore(twice);

        // Without operator chaining, one producer commits all transactions. Java 4 changes its protocol on the way.
        try (var committer = producer("committer")) {
            for (int number = 1; number <= 3; number++) {
                commit(committer, write("unchained " + number));
            }
        }

        Stored open = write("open at the change");
        System.out.println("checkpointed");
        System.in.readAllBytes();
        restore(twice);
        restore(open);
        restore(open);
    }

    static KafkaProducer<String, String> producer(String transactionalId) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", servers, "transactional.id", transactionalId, "transaction.timeout.ms", 300_000);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    /** Leaves a transaction open. */
    static Stored write(String step) throws Exception {
        String transactionalId = topic + " " + step;
        var producer = producer(transactionalId);
        producer.initTransactions();
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(topic, step)).get();
        Object manager = field(producer, "transactionManager").get(producer);
        Object identity = field(manager, "producerIdAndEpoch").get(manager);
        // With time to close, it would abort the transaction.
        producer.close(Duration.ZERO);
        return new Stored(transactionalId, identity);
    }

    static void restore(Stored stored) throws Exception {
        try (var producer = producer(stored.transactionalId())) {
            commit(producer, stored);
        }
    }

    static void commit(KafkaProducer<String, String> producer, Stored stored) throws Exception {
        Object manager = field(producer, "transactionManager").get(producer);
        synchronized (manager) {
            field(manager, "transactionalId").set(manager, stored.transactionalId());
            field(manager, "producerIdAndEpoch").set(manager, stored.identity());
            field(manager, "transactionStarted").set(manager, true);
            Field state = field(manager, "currentState");
            for (Object value : state.getType().getEnumConstants()) {
                if (value.toString().equals("IN_TRANSACTION")) {
                    state.set(manager, value);
                }
            }
        }
        producer.commitTransaction();
    }

    static Field field(Object of, String name) throws NoSuchFieldException {
        Field field = of.getClass().getDeclaredField(name);
        field.setAccessible(true);
        return field;
    }
}
