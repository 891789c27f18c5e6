/*
 * A broker of Kafka that also takes commands to administrate its cluster: a connection to PORT sends one, and
 * gets a line with "ok" or what went wrong.  It is in the broker, since to start another process takes longer
 * than all that the commands do.
 *
 * Usage: java -cp JARS Broker PORT BROKERS PROPERTIES
 *
 *	create TOPIC[,TOPIC]... PARTITIONS REPLICAS [NAME=VALUE]...
 *	delete TOPIC				* for all of them
 *	set TOPIC NAME=VALUE...
 *	deny OPERATION TOPIC		takes a right from everybody; on all topics (*), or on
 *								the cluster (kafka-cluster)
 *	allow OPERATION TOPIC		gives it back
 *	partitions TOPIC COUNT
 *	reassign TOPIC PARTITION NODE[,NODE]...	begins to move the replicas there
 *	elect TOPIC PARTITION		makes the first replica the leader
 *	truncate TOPIC				deletes all records
 *	user NAME PASSWORD			has a user log in by SCRAM
 */

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;

class Broker {
    static Map<String, String> settings(List<String> words) {
        Map<String, String> settings = new HashMap<>();
        for (String word : words) {
            int equals = word.indexOf('=');
            settings.put(word.substring(0, equals), word.substring(equals + 1));
        }
        return settings;
    }

    static AclBinding rule(String operation, String name, AclPermissionType type) {
        ResourceType resource = name.equals("kafka-cluster") ? ResourceType.CLUSTER : ResourceType.TOPIC;
        return new AclBinding(
            new ResourcePattern(resource, name, PatternType.LITERAL),
            new AccessControlEntry("User:*", "*", AclOperation.fromString(operation), type));
    }

    /* A right that is taken; the others stay, also where one rule would take them all. */
    static List<AclBinding> denial(String operation, String name) {
        AclBinding denied = rule(operation, name, AclPermissionType.DENY);
        if (name.equals("kafka-cluster") || name.equals("*"))
            return List.of(rule("ALL", name, AclPermissionType.ALLOW), denied);
        return List.of(denied);
    }

    /*
     * On a busy machine a broker may have been silent for two seconds, and counts as gone for a moment.  With
     * ZooKeeper, the name of a deleted topic stays taken for a moment.
     */
    static void create(Admin admin, List<NewTopic> topics) throws Exception {
        for (long end = System.nanoTime() + 60_000_000_000L;;)
            try {
                admin.createTopics(topics).all().get();
                return;
            } catch (ExecutionException e) {
                boolean passes = e.getCause() instanceof InvalidReplicationFactorException
                    || e.getMessage().contains("marked for deletion");
                if (!passes || System.nanoTime() > end)
                    throw e;
            }
    }

    static void set(Admin admin, String topic, Map<String, String> settings) throws Exception {
        List<AlterConfigOp> changes = new ArrayList<>();
        settings.forEach((name, value) ->
            changes.add(new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET)));
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.TOPIC, topic), changes)).all().get();
    }

    static void truncate(Admin admin, String topic) throws Exception {
        Map<TopicPartition, RecordsToDelete> ends = new HashMap<>();
        admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions().forEach(partition ->
            ends.put(new TopicPartition(topic, partition.partition()), RecordsToDelete.beforeOffset(-1)));
        admin.deleteRecords(ends).all().get();
    }

    static void reassign(Admin admin, TopicPartition partition, String nodes) throws Exception {
        List<Integer> replicas = Arrays.stream(nodes.split(",")).map(Integer::valueOf).toList();
        admin.alterPartitionReassignments(Map.of(partition, Optional.of(new NewPartitionReassignment(replicas)))).all().get();
    }

    static void addUser(Admin admin, String name, String password) throws Exception {
        for (ScramMechanism mechanism : List.of(ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512))
            admin.alterUserScramCredentials(List.of(
                new UserScramCredentialUpsertion(name, new ScramCredentialInfo(mechanism, 4096), password))).all().get();
    }

    /* The broker applies rules a moment after it has taken them. */
    static void await(Admin admin, List<AclBinding> rules, boolean there) throws Exception {
        for (AclBinding rule : rules)
            while (admin.describeAcls(rule.toFilter()).values().get().isEmpty() == there) {
                // each look is a question to the broker
            }
    }

    static void run(Admin admin, List<String> words) throws Exception {
        String name = words.get(1);
        switch (words.get(0)) {
            case "create" -> create(admin, Arrays.stream(name.split(",")).map(topic ->
                new NewTopic(topic, Integer.parseInt(words.get(2)), Short.parseShort(words.get(3)))
                    .configs(settings(words.subList(4, words.size())))).toList());
            case "delete" -> admin.deleteTopics(name.equals("*") ? admin.listTopics().names().get() : List.of(name)).all().get();
            case "set" -> set(admin, name, settings(words.subList(2, words.size())));
            case "deny" -> {
                List<AclBinding> rules = denial(name, words.get(2));
                admin.createAcls(rules).all().get();
                await(admin, rules, true);
            }
            case "allow" -> {
                List<AclBinding> rules = denial(name, words.get(2));
                admin.deleteAcls(rules.stream().map(AclBinding::toFilter).toList()).all().get();
                await(admin, rules, false);
            }
            case "partitions" -> admin.createPartitions(
                Map.of(name, NewPartitions.increaseTo(Integer.parseInt(words.get(2))))).all().get();
            case "reassign" -> reassign(admin, new TopicPartition(name, Integer.parseInt(words.get(2))), words.get(3));
            case "elect" -> admin.electLeaders(
                ElectionType.PREFERRED, Set.of(new TopicPartition(name, Integer.parseInt(words.get(2))))).all().get();
            case "truncate" -> truncate(admin, name);
            case "user" -> addUser(admin, name, words.get(2));
            default -> throw new IllegalArgumentException("no such command");
        }
    }

    static String answer(Admin admin, String line) {
        try {
            run(admin, Arrays.asList(line.split(" ")));
            return "ok";
        } catch (Exception e) {
            return e.toString().replace('\n', ' ');
        }
    }

    static void serve(ServerSocket server, String brokers) {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers,
            "reconnect.backoff.ms", "50", "reconnect.backoff.max.ms", "200", "retry.backoff.ms", "50");
        Admin admin = null;
        while (true) {
            try (Socket client = server.accept()) {
                if (admin == null)
                    admin = Admin.create(settings);
                var command = new BufferedReader(new InputStreamReader(client.getInputStream()));
                client.getOutputStream().write((answer(admin, command.readLine()) + "\n").getBytes());
            } catch (IOException e) {
                System.err.println(e);
            }
        }
    }

    public static void main(String[] args) throws IOException {
        var server = new ServerSocket(Integer.parseInt(args[0]), 0, InetAddress.getLoopbackAddress());
        var commands = new Thread(() -> serve(server, args[1]), "commands");
        commands.setDaemon(true);
        commands.start();
        kafka.Kafka.main(new String[] {args[2]});
    }
}
