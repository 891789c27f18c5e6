# Every record that idem writes is an event to the CloudEvents library for Java, which
# is the strictest there is about names, sources and times.
#
# needs: kafka cloudevents
# forms: extension

use strict;
use warnings FATAL => 'all';

use IPC::Run ();
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Kafka;

# Fetched by Maven, once.
my $jars = '';
IPC::Run::run([ 'bash', '-c', '. test/lib.sh && cloudevents_jars' ], '>', \$jars) or BAIL_OUT('no jars');
chomp $jars;

# A name that no URI could have as it is.
my $database = 'my shop? 50%';
my $kafka = Idem::Kafka->new;
$kafka->create_topic('t');
my $node = Idem::Cluster->start_new('main', kafka => $kafka, databases => qq("$database"), extension => 0);
$node->value(qq(CREATE DATABASE "$database"));
$node->value('CREATE EXTENSION idem', $database);

$node->value(<<'END', $database);
INSERT INTO idem.outbox (topic, partition_key, event_type, aggregate_id, payload, payload_bytes, headers) VALUES
	('t', 'plain', NULL, NULL, '{"n": 1}', NULL, NULL),
	('t', 'all of it', 'order.placed', 'order 7', '{"n": 2}', NULL, '[["traceparent", "00-ab"], ["x", null], ["x", "1"]]'),
	('t', 'own', 'order.placed', 'order 7', '"text"', NULL, '[["ce_type", "own"], ["ce_source", "https://u@example.com:80/a%20b?c#d"], ["ce_subject", "own"],
		["ce_time", "2020-02-02T02:02:02.5+02:00"], ["ce_dataschema", "https://example.com/s"], ["Content-Type", "application/own+json"], ["ce_tenant7", "ü"]]'),
	('t', 'bytes', NULL, NULL, NULL, '\x00ff', NULL),
	('t', 'typed bytes', NULL, NULL, NULL, '\x00ff', '[["CONTENT-TYPE", "application/x-own; v=1"]]'),
	('t', 'tombstone', 'gone', NULL, NULL, NULL, NULL);
SELECT outbox_emit('t', 'emitted', 'order.placed', 'null');
END
$node->wait_published($database);

my $folder = PostgreSQL::Test::Utils::tempdir('java');
append_to_file("$folder/ReadEvents.java", <<'END');
import io.cloudevents.kafka.KafkaMessageFactory;
import java.time.Duration;
import java.time.format.DateTimeFormatter;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;

class ReadEvents {
    static final DateTimeFormatter TIME = DateTimeFormatter.ofPattern("yyyy-MM-dd'T'HH:mm:ss.SSSSSSXXX");

    public static void main(String[] args) {
        var partitions = List.of(new TopicPartition("t", 0));
        try (var consumer = new KafkaConsumer<>(Map.<String, Object>of("bootstrap.servers", args[0]),
                new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            long end = consumer.endOffsets(partitions).get(partitions.get(0));
            while (consumer.position(partitions.get(0)) < end) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    var event = KafkaMessageFactory.createReader(record).toEvent();
                    String data = event.getData() == null ? "null" : HexFormat.of().formatHex(event.getData().toBytes());
                    System.out.println(String.join("|", record.key(), event.getId(), event.getType(),
                        event.getSource().toString(), "" + event.getSubject(), TIME.format(event.getTime()),
                        "" + event.getDataContentType(), "" + event.getDataSchema(),
                        "" + event.getExtension("tenant7"), data));
                }
            }
        }
    }
}
END
my ($read, $errors) = run_command(
	[
		'java', '-Dorg.slf4j.simpleLogger.defaultLogLevel=error', '-Dfile.encoding=UTF-8',
		'-cp', "$ENV{IDEM_KAFKA_JARS}/*:$jars/*", "$folder/ReadEvents.java", $kafka->brokers
	]);
is($errors, '', 'the library takes every record');

my $source = '/idem/my%20shop%3F%2050%25';
my %own = (own => 'own|https://u@example.com:80/a%20b?c#d|own|2020-02-02T02:02:02.500000+02:00|application/own+json|https://example.com/s|ü');
foreach my $row ($node->rows(<<'END', $database))
SELECT partition_key AS key, event_id, coalesce(event_type, topic) AS type, aggregate_id AS subject,
	to_char(created_at AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') AS time,
	CASE WHEN payload IS NOT NULL THEN 'application/json' WHEN headers IS NOT NULL THEN 'application/x-own; v=1' END AS content_type,
	encode(coalesce(payload_bytes, convert_to(payload::text, 'UTF8')), 'hex') AS data
FROM idem.outbox ORDER BY seq
END
{
	my ($line) = $read =~ /^(\Q$row->{key}\E\|.*)$/m;
	my $attributes = $own{ $row->{key} }
	  // join '|', $row->{type}, $source, $row->{subject} // 'null', $row->{time}, $row->{content_type} // 'null', 'null', 'null';

	is($line, join('|', $row->{key}, $row->{event_id}, $attributes, $row->{data} // 'null'), "$row->{key}: the event as it was written");
}

$node->stop;
done_testing;
