import static org.apache.kafka.clients.consumer.AcknowledgeType.*;

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Function;
import java.util.stream.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/** Share consumers and their administration. The scenarios run side by side, each with a topic and a group of its name. */
public class Queues {
    static final Duration POLL = Duration.ofMillis(100);
    static final String EARLIEST = "share.auto.offset.reset=earliest", EXPLICIT = "share.acknowledgement.mode=explicit";
    static String servers;
    static Admin admin;

    interface Scenario {
        void run(Queues queue) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        servers = "bootstrap.servers=" + arguments[0];
        admin = Admin.create(settings());
        Map<String, Scenario> scenarios = Map.of("implicit", Queues::implicit, "explicit", Queues::explicit,
            "renewal", Queues::renewal, "order", Queues::order, "transactions", Queues::transactions,
            "configs", Queues::configs, "offsets", Queues::offsets);
        var threads = Executors.newCachedThreadPool();
        var running = new ArrayList<Future<?>>();
        scenarios.forEach((name, scenario) -> running.add(threads.submit(() -> {
            scenario.run(new Queues(name));
            return null;
        })));
        int failed = 0;
        for (var scenario : running) {
            try {
                scenario.get();
            } catch (ExecutionException error) {
                error.getCause().printStackTrace();
                failed++;
            }
        }
        System.exit(failed);
    }

    final String name;
    final TopicPartition partition;
    final ConfigResource group;

    Queues(String name) throws Exception {
        this.name = name;
        partition = new TopicPartition(name, 0);
        group = new ConfigResource(ConfigResource.Type.GROUP, name);
        admin.createTopics(List.of(new NewTopic(name, 1, (short) 3))).all().get();
    }

    /** With default settings, a group begins at the end, and each poll accepts the records of the previous one. */
    void implicit() throws Exception {
        send(0, 10);
        try (var consumer = consumer()) {
            until(() -> {
                check(consumer.poll(POLL).count(), 0);
                return position().equals(List.of(10L, 0L));
            });
            send(10, 3000);
            var found = new ArrayList<Integer>();
            until(() -> {
                consumer.poll(POLL).forEach(record -> found.add(record.value()));
                return position().equals(List.of(3000L, 0L));
            });
            check(found, numbers(10, 3000));
        }
    }

    void explicit() throws Exception {
        var dead = new Queues("dlq.explicit");
        configure(EARLIEST, "share.delivery.count.limit=3", "errors.deadletterqueue.topic.name=" + dead.name,
            "errors.deadletterqueue.copy.record.enable=true");
        send(0, 4);
        try (var consumer = consumer(EXPLICIT)) {
            var found = work(consumer, 6, record -> List.of(ACCEPT, REJECT, RELEASE, ACCEPT).get(record.value()));
            check(found.stream().map(record -> record.value() + "#" + attempt(record)).toList(),
                List.of("0#1", "1#1", "2#1", "3#1", "2#2", "2#3"));
        }
        until(() -> position().equals(List.of(4L, 0L)));
        dead.configure(EARLIEST);
        try (var consumer = dead.consumer(EXPLICIT)) {
            var letters = work(consumer, 2, record -> ACCEPT).stream().map(letter -> letter.value() + ": "
                + Stream.of("topic", "partition", "offset", "group", "delivery.count")
                    .map(key -> new String(letter.headers().lastHeader("__dlq.errors." + key).value())).toList());
            check(letters.toList(), List.of("1: [explicit, 0, 1, explicit, 1]", "2: [explicit, 0, 2, explicit, 3]"));
        }
    }

    /** The renewed lease begins before the idle one, and outlasts it. */
    void renewal() throws Exception {
        configure(EARLIEST, "share.record.lock.duration.ms=5000");
        send(0, 2);
        String[] single = {EXPLICIT, "share.acquire.mode=record_limit", "max.poll.records=1"};
        try (var renewing = consumer(single); var idle = consumer(single); var heir = consumer(single)) {
            var held = next(renewing);
            check(renewing.acquisitionLockTimeoutMs(), Optional.of(5000));
            var late = next(idle);
            check(List.of(held.value(), late.value()), List.of(0, 1));
            var inherited = new ArrayList<String>();
            until(() -> {
                heir.poll(POLL).forEach(record -> inherited.add(record.value() + "#" + attempt(record)));
                renewing.acknowledge(held, RENEW);
                commit(renewing);
                check(next(renewing).value(), 0);
                return !inherited.isEmpty();
            });
            check(inherited, List.of("1#2"));
            renewing.acknowledge(held, ACCEPT);
            commit(renewing);
            idle.acknowledge(late, ACCEPT);
            check(idle.commitSync().values().iterator().next().get().getClass(), InvalidRecordStateException.class);
        }
        check(position(), List.of(1L, 1L));
    }

    /** The first record of each key fails once, and the others of its key wait for it. */
    void order() throws Exception {
        configure(EARLIEST, "order=key", "backoff=1100ms");
        send(0, 50);
        var released = new HashMap<Integer, Long>();
        try (var consumer = consumer(EXPLICIT)) {
            var found = work(consumer, 55, record -> {
                Long since = released.putIfAbsent(record.key(), System.nanoTime());
                check(since == null || System.nanoTime() - since >= 1e9, true);
                return since == null ? RELEASE : ACCEPT;
            });
            for (int key : numbers(0, 5)) {
                check(values(found).stream().filter(number -> number % 5 == key).toList(),
                    Stream.concat(Stream.of(key), numbers(0, 10).stream().map(round -> round * 5 + key)).toList());
            }
        }
    }

    void transactions() throws Exception {
        configure(EARLIEST, "share.isolation.level=read_committed");
        try (var producer = producer("transactional.id=" + name); var consumer = consumer(EXPLICIT)) {
            producer.initTransactions();
            for (int number : numbers(0, 3)) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(name, number)).get();
                if (number == 1) {
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
            check(values(work(consumer, 2, record -> ACCEPT)), List.of(0, 2));
        }
    }

    /** Settings alone make no group. */
    void configs() throws Exception {
        String limit = "share.delivery.count.limit", start = "share.auto.offset.reset";
        check(config(limit), "5 DEFAULT_CONFIG");
        configure(limit + "=7", start + "=by_duration:PT1H");
        fails(InvalidConfigurationException.class, () -> configure(limit + "=8", start + "=never"));
        fails(InvalidConfigurationException.class, () -> configure("share.unknown=1"));
        check(config(limit), "7 DYNAMIC_GROUP_CONFIG");
        check(listed(), List.of());
        fails(GroupIdNotFoundException.class, this::described);
        try (var producer = producer()) {
            producer.send(new ProducerRecord<>(name, 0, System.currentTimeMillis() - 7_200_000, 0, 0)).get();
        }
        send(1, 2);
        try (var consumer = consumer()) {
            check(next(consumer).value(), 1);
        }
        var unset = new AlterConfigOp(new ConfigEntry(limit, null), AlterConfigOp.OpType.DELETE);
        admin.incrementalAlterConfigs(Map.of(group, List.of(unset))).all().get();
        check(config(limit), "5 DEFAULT_CONFIG");
    }

    void offsets() throws Exception {
        Callable<?> rewind = () -> admin.alterShareGroupOffsets(name, Map.of(partition, 4L)).all().get();
        Callable<?> forget = () -> admin.deleteShareGroupOffsets(name, Set.of(name)).all().get();
        Callable<?> delete = () -> admin.deleteShareGroups(List.of(name)).all().get();
        send(0, 10);
        // In the first round, the group does not exist yet.
        for (int round = 0; round < 2; round++) {
            rewind.call();
            check(position(), List.of(4L, 6L));
            try (var consumer = consumer(EXPLICIT, "client.id=worker")) {
                check(values(work(consumer, 6, record -> ACCEPT)), numbers(4, 10));
                check(listed(), List.of("Share Stable"));
                check(described().members().stream().map(one -> List.of(one.clientId(), one.assignment().topicPartitions())).toList(),
                    List.of(List.of("worker", Set.of(partition))));
                for (var change : List.of(rewind, forget, delete)) {
                    fails(GroupNotEmptyException.class, change);
                }
                check(position(), List.of(10L, 0L));
            }
            until(() -> described().groupState() == GroupState.EMPTY);
        }
        forget.call();
        check(position(), List.of());
        check(listed(), List.of("Share Empty"));
        delete.call();
        check(listed(), List.of());
        fails(GroupIdNotFoundException.class, delete);
    }

    Void configure(String... pairs) throws Exception {
        var changes = Stream.of(pairs).map(pair -> pair.split("="))
            .map(pair -> new AlterConfigOp(new ConfigEntry(pair[0], pair[1]), AlterConfigOp.OpType.SET));
        return admin.incrementalAlterConfigs(Map.of(group, changes.toList())).all().get();
    }

    String config(String key) throws Exception {
        var entry = admin.describeConfigs(List.of(group)).all().get().get(group).get(key);
        return entry.value() + " " + entry.source();
    }

    List<String> listed() throws Exception {
        return admin.listGroups(ListGroupsOptions.forShareGroups()).all().get().stream().filter(one -> one.groupId().equals(name))
            .map(one -> one.type().get() + " " + one.groupState().get()).toList();
    }

    ShareGroupDescription described() throws Exception {
        return admin.describeShareGroups(List.of(name)).all().get().get(name);
    }

    /** The start offset and the lag, if the group has them. */
    List<Long> position() throws Exception {
        var found = admin.listShareGroupOffsets(Map.of(name, new ListShareGroupOffsetsSpec())).all().get().get(name).get(partition);
        return found == null ? List.of() : List.of(found.startOffset(), found.lag().orElse(-1L));
    }

    void send(int from, int to) throws Exception {
        try (var producer = producer("compression.type=lz4", "linger.ms=50")) {
            for (var sent : numbers(from, to).stream().map(n -> producer.send(new ProducerRecord<>(name, n % 5, n))).toList()) {
                sent.get();
            }
        }
    }

    ShareConsumer<Integer, Integer> consumer(String... pairs) {
        var settings = settings(pairs);
        settings.put("group.id", name);
        var consumer = new KafkaShareConsumer<>(settings, new IntegerDeserializer(), new IntegerDeserializer());
        consumer.subscribe(List.of(name));
        return consumer;
    }

    static Producer<Integer, Integer> producer(String... pairs) {
        return new KafkaProducer<>(settings(pairs), new IntegerSerializer(), new IntegerSerializer());
    }

    static Map<String, Object> settings(String... pairs) {
        return Stream.concat(Stream.of(servers), Stream.of(pairs)).map(pair -> pair.split("="))
            .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1]));
    }

    /** Acknowledges at least this many deliveries, and returns them. */
    static List<ConsumerRecord<Integer, Integer>> work(ShareConsumer<Integer, Integer> consumer, int count,
            Function<ConsumerRecord<Integer, Integer>, AcknowledgeType> verdict) throws Exception {
        var found = new ArrayList<ConsumerRecord<Integer, Integer>>();
        until(() -> {
            for (var record : consumer.poll(POLL)) {
                found.add(record);
                consumer.acknowledge(record, verdict.apply(record));
            }
            commit(consumer);
            return found.size() >= count;
        });
        return found;
    }

    static ConsumerRecord<Integer, Integer> next(ShareConsumer<Integer, Integer> consumer) {
        var records = consumer.poll(Duration.ofSeconds(60));
        check(records.count(), 1);
        return records.iterator().next();
    }

    static void commit(ShareConsumer<?, ?> consumer) {
        consumer.commitSync().values().forEach(error -> check(error, Optional.empty()));
    }

    static int attempt(ConsumerRecord<?, ?> record) {
        return record.deliveryCount().get();
    }

    static List<Integer> values(List<ConsumerRecord<Integer, Integer>> records) {
        return records.stream().map(ConsumerRecord::value).toList();
    }

    static List<Integer> numbers(int from, int to) {
        return IntStream.range(from, to).boxed().toList();
    }

    static void until(Callable<Boolean> condition) throws Exception {
        for (long began = System.nanoTime(); !condition.call(); Thread.sleep(20)) {
            if (System.nanoTime() - began > 60e9) {
                throw new AssertionError("not in time");
            }
        }
    }

    static void fails(Class<?> expected, Callable<?> call) throws Exception {
        try {
            throw new AssertionError(call.call() + " instead of " + expected);
        } catch (ExecutionException error) {
            check(error.getCause().getClass(), expected);
        }
    }

    static void check(Object found, Object expected) {
        if (!expected.equals(found)) {
            throw new AssertionError(found + " instead of " + expected);
        }
    }
}
