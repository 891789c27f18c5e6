# The manifest in examples/kubernetes: it fits the schema of Kubernetes' API, and idem-relay runs with its arguments, variables
# and files.  There is no cluster, so the mounts are below a temporary folder, and the servers are local.  The manifest for
# CloudNativePG has only known fields.
#
# needs: kafka relay audit kubernetes
# forms: plain

use strict;
use warnings FATAL => 'all';

use File::Path qw(make_path);
use JSON::PP qw(decode_json encode_json);
use MIME::Base64 qw(encode_base64url);
use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Certificates;
use Idem::Cluster;
use Idem::Consumer;
use Idem::Kafka;
use Idem::Readme;
use Idem::Relay;

my $root = PostgreSQL::Test::Utils::tempdir;
my $manifest = slurp_file('examples/kubernetes/idem-relay.yaml');
my @validate = ("$ENV{IDEM_KUBERNETES}/bin/kubernetes-validate", '--strict');

append_to_file("$root/manifest.yaml", $manifest);
append_to_file("$root/misspelt.yaml", $manifest =~ s/startupProbe/startProbe/r);
command_like([ @validate, '-k', $_, "$root/manifest.yaml" ], qr/\A(?:INFO .* passed for resource .*\n){2}\z/, "the manifest is valid in Kubernetes $_")
  foreach qw(1.28.0 1.37.0);
command_fails([ @validate, "$root/misspelt.yaml" ], 'a misspelt field is not');

my $to_json = 'import json, sys, yaml; print(json.dumps(next(yaml.safe_load_all(open(sys.argv[1])))))';
my ($json) = run_command([ "$ENV{IDEM_KUBERNETES}/bin/python", '-c', $to_json, "$root/manifest.yaml" ]);
my $pod = decode_json($json)->{spec}{template}{spec};
my ($container) = @{ $pod->{containers} };

# ---- the servers ----

my $ca = Idem::Certificates->new;
my $server = $ca->sign('localhost');
chmod 0600, $server->{key} or die "$server->{key}: $!";
my $kafka = Idem::Kafka->new(
	listeners => {
		TOKEN => {
			protocol => 'SASL_SSL',
			'ssl.keystore.type' => 'PEM',
			'ssl.keystore.location' => $server->{both},
			'sasl.enabled.mechanisms' => 'OAUTHBEARER',
			'oauthbearer.sasl.jaas.config' => 'org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;'
		}
	});
$kafka->create_topic('t', 1);
my $node = Idem::Cluster->start_new('main', plain => 1, extension => 0,
	conf => "listen_addresses = '127.0.0.1'\nssl = on\nssl_cert_file = '$server->{certificate}'\nssl_key_file = '$server->{key}'\n");
$node->value('CREATE DATABASE shop');
$node->install('shop');
$node->value((blocks('Set up the relay', 'sql'))[0], 'shop');
unlink $node->data_dir . '/pg_hba.conf';
$node->append_conf('pg_hba.conf', "local all all trust\nhostssl shop shop_relay 127.0.0.1/32 scram-sha-256");
$node->restart;

# ---- the pod ----

my $mounts = join '|', map { quotemeta $_->{mountPath} } @{ $container->{volumeMounts} };

sub relocated
{
	my ($text) = @_;

	return $text =~ s/($mounts)/$root$1/gr;
}

my ($service) = blocks('idem-relay on Kubernetes', 'ini');
my ($properties) = blocks('idem-relay on Kubernetes', 'properties');
$service =~ s/^host=.*/"host=localhost\nport=" . $node->port/me or die 'no host';
$properties =~ s/^bootstrap\.servers\b.*/'bootstrap.servers=' . $kafka->at('TOKEN')/me or die 'no brokers';
my %secret = (
	'pg_service.conf' => relocated($service),
	'kafka.properties' => relocated($properties),
	'database-ca.pem' => slurp_file($ca->file),
	'kafka-ca.pem' => slurp_file($ca->file));
is_deeply([ sort((blocks('idem-relay on Kubernetes'))[0] =~ /--from-file=([\w.-]+)(?=\s)/g) ], [ sort keys %secret ], 'the Secret has these files');
my $token = join '.', (map { encode_base64url($_) } '{"alg":"none"}', sprintf('{"sub":"shop","exp":%d}', time + 3600)), '';

# In a user namespace, this user's files belong to root, as those of a mount do.  Without one, they must be private.
my $as_root = run_log([qw(unshare --map-root-user true)]);
append_to_file("$root/idem-relay", "#!/bin/sh\nexec " . ($as_root ? 'unshare --map-root-user ' : '') . qq{'$ENV{IDEM_RELAY}' "\$@"\n});
chmod 0700, "$root/idem-relay" or die "$root/idem-relay: $!";

foreach my $mount (@{ $container->{volumeMounts} })
{
	my ($volume) = grep { $_->{name} eq $mount->{name} } @{ $pod->{volumes} };
	my $source = $volume->{secret} // $volume->{projected};
	my %files = $volume->{secret} ? %secret : ($source->{sources}[0]{serviceAccountToken}{path} => $token);
	my $folder = "$root$mount->{mountPath}";

	make_path("$folder/..1");
	symlink '..1', "$folder/..data" or die "$folder: $!";
	foreach my $name (keys %files)
	{
		append_to_file("$folder/..1/$name", $files{$name});
		chmod $as_root ? $source->{defaultMode} : oct 400, "$folder/..1/$name" or die "$name: $!";
		symlink "..data/$name", "$folder/$name" or die "$name: $!";
	}
}

my $relay = do {
	local %ENV = (
		PATH => "$root:$ENV{PATH}",
		HOME => "$root/nonexistent",
		IDEM_RELAY => "$root/idem-relay",
		map { $_->{name} => relocated($_->{value}) } @{ $container->{env} });

	command_checks_all($container->{startupProbe}{exec}{command}, 0, [qr/\A\z/], [qr/\A.*has passed\n\z/], 'the startup probe');
	Idem::Relay->start($container->{args} // []);
};
$node->emit('t', payload => 1, database => 'shop');
$node->wait_published('shop');
is(scalar read_topic($kafka, 't'), 1, 'the container publishes');

# The Secret changes, as the kubelet does it.
my $folder = "$root$container->{volumeMounts}[0]{mountPath}";
system_or_bail('cp', '-Rp', "$folder/..1", "$folder/..2");
system_or_bail('sed', '-i', 's/^password=.*/password=rotated/', "$folder/..2/pg_service.conf");
symlink '..2', "$folder/..new" and rename "$folder/..new", "$folder/..data" or die "$folder: $!";
$node->value(q{ALTER ROLE shop_relay PASSWORD 'rotated'});
$node->value('SELECT pg_terminate_backend(idem.relay_pid(), 120000)', 'shop');
$node->emit('t', payload => 2, database => 'shop');
$node->wait_published('shop');
is($relay->end('TERM'), 0, 'the same process goes on with a new password');

# ---- the audit ----

my $cron_job = 'examples/kubernetes/idem-audit.yaml';
command_like([ @validate, '-k', $_, $cron_job ], qr/passed for resource/, "the CronJob is valid in Kubernetes $_") foreach qw(1.28.0 1.37.0);
($json) = run_command([ "$ENV{IDEM_KUBERNETES}/bin/python", '-c', $to_json, $cron_job ]);
my ($audit) = @{ decode_json($json)->{spec}{jobTemplate}{spec}{template}{spec}{containers} };
local $ENV{ $audit->{env}[0]{name} } = "$root/audit-services.conf";
append_to_file("$root/audit-services.conf", "[$_]\nhost=${\ $node->host}\nport=${\ $node->port}\ndbname=shop\n") foreach qw(payments enrollment);
$node->value(q{INSERT INTO idem.outbox (topic, published_at) VALUES ('payments', now() - interval '2 days')}, 'shop');
command_checks_all([ $ENV{IDEM_AUDIT}, @{ $audit->{args} } ], 1, [qr/^missing /m], [], 'its arguments find an old loss');

# ---- CloudNativePG ----

# The fields that were checked against the CRDs of CloudNativePG 1.30, with their types.  Check a new one there before you add it.
# "./test/run images" starts a server with their values.
my %checked = (
	Cluster => {
		'instances' => 'number',
		'bootstrap.initdb.database' => 'string',
		'bootstrap.initdb.owner' => 'string',
		'imageCatalogRef.apiGroup' => 'string',
		'imageCatalogRef.kind' => 'string',
		'imageCatalogRef.major' => 'number',
		'imageCatalogRef.name' => 'string',
		'postgresql.extensions[].image.reference' => 'string',
		'postgresql.extensions[].ld_library_path[]' => 'string',
		'postgresql.extensions[].name' => 'string',
		'postgresql.parameters.idem.kafka_config_file' => 'string',
		'postgresql.shared_preload_libraries[]' => 'string',
		'postgresql.synchronous.failoverQuorum' => 'boolean',
		'postgresql.synchronous.method' => 'string',
		'postgresql.synchronous.number' => 'number',
		'projectedVolumeTemplate.defaultMode' => 'number',
		'projectedVolumeTemplate.sources[].secret.name' => 'string',
		'storage.size' => 'string'
	},
	Database => { map { $_ => 'string' } qw(cluster.name extensions[].name name owner) });

# The path and the type of each value.
sub fields_of
{
	my ($value, $path) = @_;

	return map { fields_of($value->{$_}, $path ? "$path.$_" : $_) } keys %$value if ref $value eq 'HASH';
	return map { fields_of($_, "$path\[]") } @$value if ref $value eq 'ARRAY';
	return ($path => JSON::PP::is_bool($value) ? 'boolean' : encode_json([$value]) =~ /"/ ? 'string' : 'number');
}

my $all_to_json = 'import json, sys, yaml; print(json.dumps({d["kind"]: d for d in yaml.safe_load_all(open(sys.argv[1]))}))';
($json) = run_command([ "$ENV{IDEM_KUBERNETES}/bin/python", '-c', $all_to_json, 'examples/kubernetes/cloudnative-pg.yaml' ]);
my %resource = %{ decode_json($json) };
foreach my $kind (sort keys %checked)
{
	is($resource{$kind}{apiVersion}, 'postgresql.cnpg.io/v1', "the $kind is CloudNativePG's");
	is_deeply({ fields_of($resource{$kind}{spec}) }, $checked{$kind}, 'and has the fields that were checked');
}
my ($cluster, $database) = @resource{qw(Cluster Database)};
is_deeply(
	[ $database->{spec}{cluster}{name}, @{ $database->{spec} }{qw(name owner)} ],
	[ $cluster->{metadata}{name}, @{ $cluster->{spec}{bootstrap}{initdb} }{qw(database owner)} ],
	'the Database is the one that the Cluster makes');
my $secret_name = $cluster->{spec}{projectedVolumeTemplate}{sources}[0]{secret}{name};
like((blocks('The extension on CloudNativePG'))[0], qr/secret generic \Q$secret_name\E /, 'the commands make its Secret');

done_testing;
