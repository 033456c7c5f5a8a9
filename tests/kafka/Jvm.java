import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.DescribeTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicCollection;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.AppInfoParser;

/** Kafka's own client: every codec, both kinds of groups, transactions, and administration. */
public class Jvm {
    static final List<String> CODECS = List.of("none", "gzip", "snappy", "lz4", "zstd");
    static final String COOPERATIVE = "org.apache.kafka.clients.consumer.CooperativeStickyAssignor";
    static final int RECORDS = 1000;
    static final Duration DEADLINE = Duration.ofSeconds(90);
    static String servers;
    static short replicas;
    static Admin admin;

    public static void main(String[] arguments) throws Exception {
        servers = arguments[0];
        replicas = Short.parseShort(arguments[1]);
        if (arguments.length > 2 && arguments[2].equals("mirrored")) {
            writeMirrored(Integer.parseInt(arguments[3]), Integer.parseInt(arguments[4]));
            readMirrored(Integer.parseInt(arguments[5]));
            return;
        }
        System.out.println("kafka-clients " + AppInfoParser.getVersion());
        admin = Admin.create(settings(Map.of()));
        step("topics", Jvm::topics);
        step("descriptions", Jvm::descriptions);
        step("codecs", Jvm::codecs);
        step("group classic", () -> group("classic", Map.of("group.protocol", "classic")));
        step("group consumer", () -> group("consumer", Map.of("group.protocol", "consumer")));
        step("group cooperative", () -> group("cooperative", Map.of("partition.assignment.strategy", COOPERATIVE)));
        step("static members", Jvm::staticMembers);
        step("moves", Jvm::moves);
        step("seek", Jvm::seek);
        step("transactions", Jvm::transactions);
        step("fencing", Jvm::fencing);
        step("patterns", Jvm::patterns);
        step("offsets", Jvm::offsets);
        step("groups", Jvm::groups);
        step("deletion", Jvm::deletion);
        admin.close();
    }

    interface Step {
        void run() throws Exception;
    }

    static void step(String name, Step step) throws Exception {
        long began = System.nanoTime();
        step.run();
        System.out.println(name + ": " + (System.nanoTime() - began) / 1_000_000 + " ms");
    }

    static void check(boolean right, Object found) {
        if (!right) {
            throw new AssertionError(found);
        }
    }

    static Map<String, Object> settings(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", servers));
        settings.putAll(more);
        return settings;
    }

    static KafkaProducer<String, String> producer(Map<String, Object> more) {
        return new KafkaProducer<>(settings(more), new StringSerializer(), new StringSerializer());
    }

    static KafkaConsumer<String, String> consumer(Map<String, Object> more) {
        Map<String, Object> settings = settings(Map.of("auto.offset.reset", "earliest", "enable.auto.commit", false));
        settings.putAll(more);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    static List<ConsumerRecord<String, String>> read(int count, List<KafkaConsumer<String, String>> members) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        long end = System.nanoTime() + DEADLINE.toNanos();
        while (records.size() < count && System.nanoTime() < end) {
            for (KafkaConsumer<String, String> member : members) {
                member.poll(Duration.ofMillis(100)).forEach(records::add);
            }
        }
        return records;
    }

    static List<String> sorted(Collection<ConsumerRecord<String, String>> records) {
        return records.stream().map(ConsumerRecord::value).sorted().toList();
    }

    static void topics() throws Exception {
        check(admin.describeCluster().nodes().get().size() == replicas, "brokers");
        NewTopic topic = new NewTopic("jvm", 2, replicas).configs(Map.of("retention.ms", "3600000"));
        var created = admin.createTopics(List.of(topic));
        created.all().get();
        check(created.numPartitions("jvm").get() == 2, "partitions");
        check(created.config("jvm").get().get("retention.ms").value().equals("3600000"), "settings of a new topic");
        check(fails(admin.createTopics(List.of(topic)).all()) instanceof TopicExistsException, "created twice");
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, "jvm");
        var change = new AlterConfigOp(new ConfigEntry("max.message.bytes", "100000"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
        eventually(() -> {
            var described = admin.describeConfigs(List.of(resource)).all().get().get(resource);
            return described.get("max.message.bytes").value().equals("100000");
        });
        admin.createPartitions(Map.of("jvm", NewPartitions.increaseTo(3))).all().get();
        eventually(() -> admin.describeTopics(List.of("jvm")).allTopicNames().get().get("jvm").partitions().size() == 3);
        var described = admin.describeTopics(List.of("jvm")).allTopicNames().get().get("jvm");
        check(described.partitions().get(0).isr().size() == replicas, described);
        check(admin.listTopics().names().get().contains("jvm"), "the list of topics");
    }

    static void descriptions() throws Exception {
        // By name, the client uses DescribeTopicPartitions; by id, Metadata. A broker may still lack the newest partition.
        var paged = new DescribeTopicsOptions().partitionSizeLimitPerResponse(2).includeAuthorizedOperations(true);
        eventually(() -> {
            var byName = admin.describeTopics(List.of("jvm"), paged).allTopicNames().get().get("jvm");
            var ids = TopicCollection.ofTopicIds(List.of(byName.topicId()));
            var byId = admin.describeTopics(ids, paged).allTopicIds().get().get(byName.topicId());
            check(byName.authorizedOperations().equals(byId.authorizedOperations()), byName);
            check(byName.partitions().get(0).elr().isEmpty(), byName);
            return byName.partitions().size() == 3 && placement(byName).equals(placement(byId));
        });
        Throwable absent = fails(admin.describeTopics(List.of("absent")).allTopicNames());
        check(absent instanceof UnknownTopicOrPartitionException, absent);

        var quorum = admin.describeMetadataQuorum().quorumInfo().get();
        check(quorum.voters().size() + quorum.observers().size() == replicas, quorum);
        var leader = quorum.voters().stream().filter(voter -> voter.replicaId() == quorum.leaderId()).findFirst().orElseThrow();
        check(quorum.highWatermark() > 0 && leader.logEndOffset() >= quorum.highWatermark(), quorum);
        check(quorum.nodes().get(quorum.leaderId()).endpoints().size() == 1, quorum);

        check(admin.listClientMetricsResources().all().get().isEmpty(), "subscriptions to metrics");
        if (!AppInfoParser.getVersion().startsWith("3.")) {
            Object listed = Admin.class.getMethod("listConfigResources").invoke(admin);
            var resources = (Collection<?>) ((KafkaFuture<?>) listed.getClass().getMethod("all").invoke(listed)).get();
            check(resources.contains(new ConfigResource(ConfigResource.Type.TOPIC, "jvm")), resources);
        }
    }

    static List<List<Object>> placement(TopicDescription topic) {
        return topic.partitions().stream().map(one -> Arrays.<Object>asList(one.partition(), one.leader(), one.replicas(), one.isr())).toList();
    }

    interface Condition {
        boolean holds() throws Exception;
    }

    static void eventually(Condition condition) throws Exception {
        long end = System.nanoTime() + DEADLINE.toNanos();
        while (!condition.holds()) {
            check(System.nanoTime() < end, "too late");
            Thread.sleep(50);
        }
    }

    static Throwable fails(Future<?> future) throws Exception {
        try {
            future.get();
            return null;
        } catch (ExecutionException error) {
            return error.getCause();
        }
    }

    static void codecs() throws Exception {
        for (String codec : CODECS) {
            // Producers are idempotent by default. One of them is not.
            boolean idempotent = !codec.equals("none");
            var settings = Map.<String, Object>of("compression.type", codec, "linger.ms", 5, "enable.idempotence", idempotent);
            try (var producer = producer(settings)) {
                List<Future<RecordMetadata>> sent = new ArrayList<>();
                for (int number = 0; number < RECORDS; number++) {
                    var record = new ProducerRecord<>("jvm", number % 10 == 0 ? null : "" + number, codec + " " + number);
                    record.headers().add("codec", codec.getBytes(StandardCharsets.UTF_8)).add("none", null);
                    sent.add(producer.send(record));
                }
                producer.flush();
                for (var future : sent) {
                    check(future.get().hasOffset(), "no offset");
                }
                String large = "x".repeat(200_000);
                if (codec.equals("none")) {
                    Throwable error = fails(producer.send(new ProducerRecord<>("jvm", large)));
                    check(error instanceof RecordTooLargeException, error);
                }
            }
        }
    }

    static List<String> produced() {
        List<String> values = new ArrayList<>();
        for (String codec : CODECS) {
            for (int number = 0; number < RECORDS; number++) {
                values.add(codec + " " + number);
            }
        }
        Collections.sort(values);
        return values;
    }

    static void group(String name, Map<String, Object> kind) throws Exception {
        List<String> expected = produced();
        Map<String, Object> settings = new HashMap<>(kind);
        settings.put("group.id", name);
        try (var first = consumer(settings); var second = consumer(settings)) {
            first.subscribe(List.of("jvm"));
            second.subscribe(List.of("jvm"));
            eventually(() -> {
                for (var member : List.of(first, second)) {
                    // Reads only when both have partitions, so that none of them is moved later.
                    member.pause(member.assignment());
                    member.poll(Duration.ofMillis(50));
                }
                return !first.assignment().isEmpty() && !second.assignment().isEmpty()
                    && first.assignment().size() + second.assignment().size() == 3;
            });
            for (var member : List.of(first, second)) {
                member.seekToBeginning(member.assignment());
                member.resume(member.assignment());
            }
            var records = read(expected.size(), List.of(first, second));
            check(sorted(records).equals(expected), records.size());
            var headers = records.get(0).headers();
            check(headers.lastHeader("none").value() == null && headers.lastHeader("codec") != null, headers);
            check(records.stream().filter(record -> record.key() == null).count() == expected.size() / 10, "keys");
            first.commitSync();
            second.commitSync();
            var described = admin.describeConsumerGroups(List.of(name)).all().get().get(name);
            check(described.members().size() == 2, described);
        }
        var committed = admin.listConsumerGroupOffsets(name).partitionsToOffsetAndMetadata().get();
        check(committed.values().stream().mapToLong(OffsetAndMetadata::offset).sum() == expected.size(), committed);
    }

    /** A static member that starts again gets its partitions back without a rebalance. */
    static void staticMembers() throws Exception {
        for (String protocol : List.of("classic", "consumer")) {
            Set<Integer> generations = new TreeSet<>();
            for (int start = 0; start < 2; start++) {
                try (var member = consumer(Map.of("group.id", "static-" + protocol, "group.protocol", protocol, "group.instance.id", "a"))) {
                    member.subscribe(List.of("jvm"));
                    check(!read(1, List.of(member)).isEmpty() && member.assignment().size() == 3, member.assignment());
                    generations.add(member.groupMetadata().generationId());
                }
            }
            check(generations.size() == 1, protocol + generations);
        }
    }

    /** Moves a replica to another broker, and makes that broker the leader. */
    static void moves() throws Exception {
        var brokers = admin.describeCluster().nodes().get().stream().map(Node::id).toList();
        admin.createTopics(List.of(new NewTopic("placed", Map.of(0, brokers.subList(0, 2))))).all().get();
        var partition = new TopicPartition("placed", 0);
        var target = List.of(brokers.get(2), brokers.get(0));
        admin.alterPartitionReassignments(Map.of(partition, Optional.of(new NewPartitionReassignment(target)))).all().get();
        eventually(() -> {
            admin.electLeaders(ElectionType.PREFERRED, Set.of(partition)).partitions().get();
            var described = admin.describeTopics(List.of("placed")).allTopicNames();
            if (fails(described) != null) {
                return false;
            }
            var found = described.get().get("placed").partitions().get(0);
            return found.replicas().stream().map(Node::id).toList().equals(target) && found.replicas().get(0).equals(found.leader());
        });
    }

    static void seek() {
        TopicPartition partition = new TopicPartition("jvm", 0);
        try (var consumer = consumer(Map.of())) {
            consumer.assign(List.of(partition));
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            check(consumer.beginningOffsets(List.of(partition)).get(partition) == 0, "beginning");
            consumer.seek(partition, end - 1);
            var last = read(1, List.of(consumer)).get(0);
            check(last.offset() == end - 1, last);
            var found = consumer.offsetsForTimes(Map.of(partition, last.timestamp())).get(partition);
            check(found.timestamp() == last.timestamp() && found.offset() <= last.offset(), found);
            consumer.seek(partition, end + 1000); // out of range, so it starts anew
            check(read(1, List.of(consumer)).get(0).offset() == 0, "reset");
        }
    }

    /** Moves records from one topic to another, exactly once, although every second transaction is aborted at first. */
    static void transactions() throws Exception {
        admin.createTopics(List.of(new NewTopic("moved", 1, replicas))).all().get();
        Map<String, Object> settings = Map.of("group.id", "moving", "isolation.level", "read_committed", "max.poll.records", 500);
        int moved = 0;
        try (var consumer = consumer(settings); var producer = producer(Map.of("transactional.id", "moving"))) {
            producer.initTransactions();
            consumer.subscribe(List.of("jvm"));
            long end = System.nanoTime() + DEADLINE.toNanos();
            for (int transaction = 0; moved < CODECS.size() * RECORDS && System.nanoTime() < end; ) {
                var records = consumer.poll(Duration.ofMillis(200));
                if (records.isEmpty()) {
                    continue;
                }
                Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
                producer.beginTransaction();
                for (var record : records) {
                    producer.send(new ProducerRecord<>("moved", record.key(), record.value()));
                    var partition = new TopicPartition(record.topic(), record.partition());
                    offsets.put(partition, new OffsetAndMetadata(record.offset() + 1));
                }
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                if (transaction++ % 2 == 0) {
                    producer.flush();
                    producer.abortTransaction();
                    for (var partition : records.partitions()) {
                        consumer.seek(partition, records.records(partition).get(0).offset());
                    }
                } else {
                    producer.commitTransaction();
                    moved += records.count();
                }
            }
        }
        // A commit returns before its markers are written.
        eventually(() -> admin.describeTransactions(List.of("moving")).description("moving").get().state()
                == TransactionState.COMPLETE_COMMIT);
        try (var consumer = consumer(Map.of("isolation.level", "read_committed"))) {
            TopicPartition partition = new TopicPartition("moved", 0);
            consumer.assign(List.of(partition));
            List<ConsumerRecord<String, String>> records = new ArrayList<>();
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            while (consumer.position(partition) < end) {
                consumer.poll(Duration.ofMillis(100)).forEach(records::add);
            }
            check(sorted(records).equals(produced()), records.size());
        }
    }

    /** Commits numbers to three partitions in turn, in transactions of 50. An aborted one follows every second. */
    static void writeMirrored(int first, int end) {
        try (var producer = producer(Map.of("transactional.id", "mirrored", "compression.type", "lz4"))) {
            producer.initTransactions();
            for (int from = first; from < end; from += 50) {
                producer.beginTransaction();
                for (int number = from; number < from + 50; number++) {
                    producer.send(new ProducerRecord<>("mirrored", number % 3, null, "" + number));
                }
                producer.commitTransaction();
                if (from % 100 != 0) {
                    producer.beginTransaction();
                    for (int partition = 0; partition < 3; partition++) {
                        producer.send(new ProducerRecord<>("mirrored", partition, null, "aborted"));
                    }
                    producer.flush();
                    producer.abortTransaction();
                }
            }
        }
    }

    /** Prints the numbers below `stop` that a group reads, and commits the offsets after them. */
    static void readMirrored(int stop) throws Exception {
        try (var consumer = consumer(Map.of("group.id", "mirrored", "isolation.level", "read_committed"))) {
            consumer.subscribe(List.of("mirrored"));
            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
            Set<Integer> lastOfPartitions = new TreeSet<>(List.of(stop - 3, stop - 2, stop - 1));
            eventually(() -> {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    int number = Integer.parseInt(record.value());
                    if (number < stop) {
                        System.out.println(number);
                        lastOfPartitions.remove(number);
                        var next = new OffsetAndMetadata(record.offset() + 1, record.leaderEpoch(), "");
                        offsets.put(new TopicPartition(record.topic(), record.partition()), next);
                    }
                }
                return lastOfPartitions.isEmpty();
            });
            consumer.commitSync(offsets);
        }
    }

    static void fencing() throws Exception {
        var settings = Map.<String, Object>of("transactional.id", "fenced");
        try (var old = producer(settings); var successor = producer(settings)) {
            old.initTransactions();
            old.beginTransaction();
            old.send(new ProducerRecord<>("moved", "of the old one")).get();
            var listed = admin.listTransactions().all().get();
            check(listed.stream().anyMatch(found -> found.transactionalId().equals("fenced")), listed);
            var described = admin.describeTransactions(List.of("fenced")).all().get().get("fenced");
            check(described.topicPartitions().equals(Set.of(new TopicPartition("moved", 0))), described);
            successor.initTransactions();
            try {
                old.send(new ProducerRecord<>("moved", "too late"));
                old.commitTransaction();
                check(false, "a fenced producer has committed");
            } catch (ProducerFencedException | InvalidProducerEpochException error) {
                successor.beginTransaction();
                successor.commitTransaction();
            }
        }
    }

    static void patterns() throws Exception {
        var settings = Map.<String, Object>of("group.id", "pattern", "metadata.max.age.ms", 1000);
        try (var producer = producer(Map.of()); var consumer = consumer(settings)) {
            consumer.subscribe(Pattern.compile("new-.*"));
            consumer.poll(Duration.ofMillis(100));
            // Sending to a topic that does not exist creates it.
            producer.send(new ProducerRecord<>("new-topic", "found")).get();
            check(sorted(read(1, List.of(consumer))).equals(List.of("found")), "pattern");
        }
        // Since version 4, the broker can evaluate the pattern.
        if (AppInfoParser.getVersion().startsWith("3.")) {
            return;
        }
        try (var consumer = consumer(Map.of("group.id", "pattern-of-broker", "group.protocol", "consumer"))) {
            Class<?> pattern = Class.forName("org.apache.kafka.clients.consumer.SubscriptionPattern");
            Object matching = pattern.getConstructor(String.class).newInstance("new-t.*");
            KafkaConsumer.class.getMethod("subscribe", pattern).invoke(consumer, matching);
            check(sorted(read(1, List.of(consumer))).equals(List.of("found")), "pattern of the broker");
        }
    }

    static void offsets() throws Exception {
        TopicPartition partition = new TopicPartition("jvm", 0);
        long latest = offset(partition, OffsetSpec.latest());
        check(offset(partition, OffsetSpec.earliest()) == 0, "earliest");
        check(offset(partition, OffsetSpec.maxTimestamp()) < latest, "max timestamp");
        check(offset(partition, OffsetSpec.forTimestamp(0)) == 0, "by time");
        admin.deleteRecords(Map.of(partition, RecordsToDelete.beforeOffset(10))).all().get();
        check(offset(partition, OffsetSpec.earliest()) == 10, "earliest after deletion");
        check(!admin.describeLogDirs(List.of(1)).allDescriptions().get().isEmpty(), "log directories");
        check(admin.listPartitionReassignments().reassignments().get().isEmpty(), "reassignments");
    }

    static long offset(TopicPartition partition, OffsetSpec at) throws Exception {
        return admin.listOffsets(Map.of(partition, at)).partitionResult(partition).get().offset();
    }

    static void groups() throws Exception {
        TopicPartition partition = new TopicPartition("jvm", 1);
        admin.alterConsumerGroupOffsets("classic", Map.of(partition, new OffsetAndMetadata(5, "by hand"))).all().get();
        var committed = admin.listConsumerGroupOffsets("classic").partitionsToOffsetAndMetadata().get();
        check(committed.get(partition).equals(new OffsetAndMetadata(5, Optional.empty(), "by hand")), committed);
        admin.deleteConsumerGroupOffsets("classic", Set.of(partition)).all().get();
        Set<String> groups = new TreeSet<>();
        admin.listConsumerGroups().all().get().forEach(group -> groups.add(group.groupId()));
        check(groups.containsAll(List.of("classic", "consumer", "moving")), groups);
        admin.deleteConsumerGroups(List.of("classic", "consumer")).all().get();
    }

    static void deletion() throws Exception {
        List<String> deleted = List.of("jvm", "moved", "new-topic");
        admin.deleteTopics(deleted).all().get();
        eventually(() -> Collections.disjoint(admin.listTopics().names().get(), deleted));
    }
}
