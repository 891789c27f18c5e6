# What Kafka Connect's converters make of the relay's records, with the settings of docs/interoperability.md and without
# them, and what that page says about jsonb.  The converters are among the broker's jars.
#
# needs: kafka
# forms: extension

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;

my $page = slurp_file('docs/interoperability.md');
my $settings = listing_of('docs/interoperability.md', 'Kafka Connect', 'properties');
my @rewritten = $page =~ /^\| `(\{.*?)` \| `(\{.*?)` \|/mg;
is(scalar @rewritten, 6, 'the page has three payloads, each with what Kafka gets');
my @payloads = (
	'{"item": "tea", "cents": 100}', '{"item": "tea", "cents": "100"}',
	'{"item": "tea", "cents": 1.5}', '{"item": "tea"}');

my $kafka = Idem::Kafka->new;
my $node = Idem::Cluster->start_new('main', kafka => $kafka);
my $key = '019b5a3c-7e10-7c41-9a52-0d6f3b8e21a4';
$kafka->create_topic($_) foreach qw(orders rows texts);

$node->value(<<"END");
SELECT outbox_emit('orders', '$key', 'placed', '{"order": 7}', aggregate_id => '007');
SELECT outbox_emit('orders', '$key', 'placed', '{"mass": 1e+22}', aggregate_id => '42:7');
SELECT outbox_emit('orders', '$key', 'placed', NULL, payload_bytes => '{"mass": 1e+22}', aggregate_id => 'a');
SELECT outbox_emit('orders', '$key', 'placed', '[1.000000000000000001, "1.000000000000000001"]', aggregate_id => 'a');
SELECT outbox_emit('orders', '$key', 'placed', '"10000000000000000000000"', aggregate_id => 'a');
SELECT outbox_emit('orders', '$key', 'gone', NULL, aggregate_id => 'a');
END
$node->value("SELECT outbox_emit('rows', '$key', 'placed', '$_', aggregate_id => '007')") foreach @payloads;
my @expected;
while (my ($emitted, $printed) = splice @rewritten, 0, 2)
{
	$node->value("SELECT outbox_emit('texts', 'k', 'json', '$emitted')");
	$node->value("SELECT outbox_emit('texts', 'k', 'bytes', NULL, payload_bytes => '$emitted')");
	push @expected, $printed, $emitted;
}
$node->wait_published;
is_deeply([ map { $_->{value} } read_topic($kafka, 'texts') ], \@expected, 'jsonb rewrites each, unlike bytes');

my $folder = PostgreSQL::Test::Utils::tempdir('java');
append_to_file("$folder/Sink.java", <<'END');
import java.io.StringReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.runtime.isolation.Plugins;
import org.apache.kafka.connect.runtime.standalone.StandaloneConfig;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.transforms.Transformation;

class Sink {
    static String show(Supplier<SchemaAndValue> conversion) {
        try {
            var data = conversion.get();
            if (data.value() instanceof Struct row) {
                return data.schema().fields().stream()
                    .map(field -> field.name() + " " + field.schema().type() + " " + row.get(field))
                    .toList().toString();
            }
            return String.valueOf(data.value());
        } catch (DataException e) {
            return "fails";
        }
    }

    @SuppressWarnings("unchecked")
    static SchemaAndValue transform(StandaloneConfig config, SchemaAndValue data) {
        String name = config.originalsStrings().get("transforms");
        if (name == null) {
            return data;
        }
        var settings = config.originalsWithPrefix("transforms." + name + ".");
        try (Transformation<SinkRecord> step = Utils.newInstance((String) settings.get("type"), Transformation.class)) {
            step.configure(settings);
            var record = step.apply(new SinkRecord("orders", 0, null, null, data.schema(), data.value(), 0));
            return new SchemaAndValue(record.valueSchema(), record.value());
        } catch (ClassNotFoundException e) {
            throw new IllegalArgumentException(e);
        }
    }

    public static void main(String[] args) throws Exception {
        var settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", args[0], "offset.storage.file.filename", "unused",
            "plugin.discovery", "service_load"));
        settings.load(new StringReader(args[1]));
        var config = new StandaloneConfig(Utils.propsToStringMap(settings));
        var plugins = new Plugins(config.originalsStrings());
        var keys = plugins.newConverter(config, "key.converter", Plugins.ClassLoaderUsage.PLUGINS);
        var values = plugins.newConverter(config, "value.converter", Plugins.ClassLoaderUsage.PLUGINS);
        var headers = plugins.newHeaderConverter(config, "header.converter", Plugins.ClassLoaderUsage.PLUGINS);

        var partition = new TopicPartition(args[2], 0);
        try (var consumer = new KafkaConsumer<>(Map.<String, Object>of("bootstrap.servers", args[0]),
                new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seekToBeginning(List.of(partition));
            long end = consumer.endOffsets(List.of(partition)).get(partition);
            while (consumer.position(partition) < end) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    byte[] subject = record.headers().lastHeader("ce_subject").value();
                    System.out.println(String.join("|", show(() -> keys.toConnectData("orders", record.key())),
                        show(() -> headers.toConnectHeader("orders", "ce_subject", subject)),
                        show(() -> transform(config, values.toConnectData("orders", record.value())))));
                }
            }
        }
    }
}
END

# The key, the header ce_subject and the value of each record, as a sink gets them.  A value with a schema is a list
# of columns, each with its name, type and value.
sub converted
{
	my ($properties, $topic) = @_;
	my ($read, $errors) = run_command(
		[
			'java', '-Dorg.slf4j.simpleLogger.defaultLogLevel=error',
			'-cp', "$ENV{IDEM_KAFKA_JARS}/*", "$folder/Sink.java", $kafka->brokers, $properties, $topic // 'orders'
		]);

	is($errors, '', 'the converters load');
	return split /\n/, $read;
}

is_deeply(
	[ converted($settings) ],
	[
		"$key|007|{order=7}", "$key|42:7|{mass=1864712049423024128}",
		"$key|a|{mass=1.0E22}", "$key|a|[1.0, 1.000000000000000001]",
		"$key|a|10000000000000000000000", "$key|a|null"
	],
	'with the settings, keys and headers are unchanged, and a long number needs bytes or a string');

my @usual = converted(join "\n", map { "$_.converter=org.apache.kafka.connect.json.JsonConverter" } qw(key value));
is($usual[0], 'fails|7|fails', 'without them, the key and the value fail, and the header is changed');

# A JDBC sink takes only a struct with a schema.
my $others = $settings =~ s/^value\..*\n//mgr;
my ($one_column, $columns) = listings_of('docs/interoperability.md', 'A JDBC sink', 'properties');
is((converted($settings, 'rows'))[0], "$key|007|{item=tea, cents=100}", 'the first settings give no columns');
is_deeply([ converted($others . $one_column, 'rows') ], [ map { "$key|007|[payload STRING $_]" } @payloads ],
	'the transform gives one column with the JSON');
is_deeply(
	[ converted($others . $columns, 'rows') ],
	[ (map { "$key|007|[item STRING tea, cents INT64 $_]" } 100, 0, 1), "$key|007|fails" ],
	'the schema gives a column for each member, changes a value of the wrong type, and refuses a missing one');
is((converted($others . $columns =~ s/"int64"/"int64", "optional": true/r, 'rows'))[-1],
	"$key|007|[item STRING tea, cents INT64 null]", 'unless its field is optional');

$node->stop;
done_testing;
