# A real Apache Kafka (KRaft: broker and controller in one process) on free ports
# of 127.0.0.1, with its data in a temporary folder: one node, or three.
#
#	my $kafka = Idem::Kafka->new;		started, ready, no topics
#	$kafka->brokers						"127.0.0.1:PORT", the same over restarts
#	$kafka->create_topic('t', 3, 'max.message.bytes' => 1000)
#	$kafka->create_topics([ 'a', 'b' ], 3)
#	$kafka->delete_topic('t')
#	$kafka->stop; $kafka->kill9; $kafka->start
#	$kafka->freeze; $kafka->thaw		SIGSTOP and SIGCONT
#
#	my $kafka = Idem::Kafka->new(nodes => 3);
#	$kafka->leader('t', 0)				node that leads a partition: 1, 2 or 3
#	$kafka->kill9(2)					one node; so do stop, start, freeze, thaw
#
#	my $kafka = Idem::Kafka->new(acl => 1);
#	$kafka->deny('Write', 't'); $kafka->allow('Write', 't')
#
#	my $kafka = Idem::Kafka->new(proxy => 1);
#	$kafka->proxied						brokers by way of $kafka->{proxy}, an Idem::Proxy
#
#	my $kafka = Idem::Kafka->new(listeners => { TLS => { protocol => 'SSL', 'ssl.client.auth' => 'required' } });
#	$kafka->at('TLS')					"localhost:PORT" of a listener beside the usual one
#
# Options of new: conf => "lines of server.properties", cpu => 1 (compiles as a server in
# production does: for runs of minutes).
#
# A broker without options goes on when its test has ended, and the next test that wants one
# takes it over, without topics: to start one takes longer than most of what tests do with it.
# One that a test has stopped or killed is not handed on, and only CI's parts share any (IDEM_SHARE_KAFKA).
#
# Environment variables: IDEM_KAFKA_JARS names the folder with Kafka's jars, IDEM_KAFKA_PREPARED
# the one with what prepare_kafka of test/lib.sh has made of them, and IDEM_KEEPER the one of
# test/support/runner/keeper, which starts the brokers.  IDEM_ZOOKEEPER names the jars of an older Kafka,
# whose brokers then run with ZooKeeper.

package Idem::Kafka;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use File::Basename qw(basename);
use File::Temp qw(tempdir);
use Fcntl qw(:DEFAULT :flock);
use IO::Select;
use IO::Socket::INET;
use IPC::Run ();
use JSON::PP ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;

use Idem::Process;
use Idem::Proxy;
use Idem::Readme;
use Idem::Wait;

my @all;
my $ports = 0;

# The controller fences a broker whose heartbeats are late for a session.  That is a change of leaders, in which
# librdkafka can repeat a record, so a single broker starts with a session that no busy machine exceeds.  A short one is
# for tests that end brokers: elections wait for the session to expire, and so does the registration after a crash.
my $long_session = 'broker.session.timeout.ms=60000';
my $short_session = 'broker.session.timeout.ms=2000';

# Small and quick to start: these brokers live for seconds.
my @archive = map { "-XX:SharedArchiveFile=$_/classes.jsa" } $ENV{IDEM_KAFKA_PREPARED} // ();
my @java = (qw(java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m), @archive);
my @server_java = qw(java -Xmx1g);

sub new
{
	my ($class, %options) = @_;
	my $number = scalar @all;
	my $self = bless { java => $options{cpu} ? \@server_java : \@java }, $class;

	croak 'IDEM_KAFKA_JARS is not set: run the tests with test/run, and add "kafka" to the needs in this file\'s header'
	  unless $ENV{IDEM_KAFKA_JARS};
	push @all, $self;
	$self->{kept} = !%options && $ENV{IDEM_SHARE_KAFKA};
	return $self if $self->{kept} && $self->_take_over;
	foreach my $id (1 .. $options{nodes} // 1)
	{
		$self->{nodes}{$id} = {
			port => _free_port(),
			controller_port => _free_port(),
			command_port => _free_port(),
			listener_port => { map { $_ => _free_port() } sort keys %{ $options{listeners} // {} } },
			$options{proxy} ? (map { $_ => _free_port() } qw(proxy_port proxied_port)) : (),
			folder => $self->{kept} ? tempdir('kafkaXXXXXX', DIR => $ENV{IDEM_KEEPER}) : PostgreSQL::Test::Utils::tempdir('kafka'),
			log => $PostgreSQL::Test::Utils::log_path . '/'
			  . basename($0, '.pl') . "_kafka_$number" . ($id > 1 ? "_$id" : '') . '.log',
		};
	}
	$self->_configure($_, %options) foreach $self->_ids;
	if ($ENV{IDEM_ZOOKEEPER})
	{
		$self->_start_zookeeper;
	}
	else
	{
		$self->_format($_) foreach $self->_ids;
	}
	$self->{proxy} = Idem::Proxy->new(@{ $self->{nodes}{1} }{qw(proxy_port proxied_port)}) if $options{proxy};
	$self->start;
	# For its restarts.
	PostgreSQL::Test::Utils::append_to_file($self->{nodes}{1}{properties}, "\n$short_session\n") if $self->_ids == 1;
	$self->_offer if $self->{kept};
	return $self;
}

# A port below those that the system gives to clients, and PostgreSQL's tests to servers: it
# stays free while the broker is down.  A file says that it was given, until the run ends.
sub _free_port
{
	while (1)
	{
		my $port = 20_000 + ($$ * 8 + $ports++) % 10_000;

		return $port
		  if PostgreSQL::Test::Cluster::can_bind('127.0.0.1', $port)
		  && sysopen my $given, "$ENV{IDEM_KEEPER}/$port", O_CREAT | O_EXCL;
	}
}

# Writes down what another test has to know of the broker.  It is this one's for as long as the
# file is locked, which is until the process ends, and with it all its servers.
sub _offer
{
	my ($self) = @_;
	my $file = "$self->{nodes}{1}{folder}/offer";

	open $self->{lock}, '>', "$file.new" or croak "$file.new: $!";
	flock $self->{lock}, LOCK_EX or croak "$file.new: $!";
	$self->{lock}->autoflush;
	print { $self->{lock} } JSON::PP->new->encode($self->{nodes}{1});
	rename "$file.new", $file or croak "$file: $!";
	return;
}

# Takes over a broker that another test has left; false: there is none.
sub _take_over
{
	my ($self) = @_;

	foreach my $file (glob "$ENV{IDEM_KEEPER}/kafka*/offer")
	{
		open my $lock, '<', $file or croak "$file: $!";
		next unless flock $lock, LOCK_EX | LOCK_NB;
		my $node = JSON::PP->new->decode(slurp_file($file));
		$node->{pid} = _pid($node);
		next unless _alive($node);
		@$self{qw(lock nodes)} = ($lock, { 1 => $node });
		print "### Kafka goes on writing to $node->{log}\n";
		$self->administrate('delete', '*');
		wait_until('the topics of the last test are gone', sub { my $seen = $self->_metadata; return ($seen =~ /^ 1 brokers:/m && $seen !~ /topic "(?!__)/, $seen) });
		return 1;
	}
	return 0;
}

sub _ids
{
	my ($self) = @_;
	my @ids = sort keys %{ $self->{nodes} };

	return @ids;
}

# Where clients go; without a node that is down when a tool is to use them.
sub brokers
{
	my ($self) = @_;

	return join ',', map { "127.0.0.1:$self->{nodes}{$_}{port}" } $self->_ids;
}

sub proxied { return "127.0.0.1:$_[0]->{nodes}{1}{proxy_port}" }
sub at { return "localhost:$_[0]->{nodes}{1}{listener_port}{$_[1]}" }
sub port { return $_[0]->{nodes}{ $_[1] // 1 }{port} }
sub pid { return $_[0]->{nodes}{ $_[1] // 1 }{pid} }

# The nodes a method is about: the one named, or all.
sub _chosen
{
	my ($self, $id) = @_;

	return defined $id ? ($id) : $self->_ids;
}

sub start
{
	my ($self, $id) = @_;
	my @started = $self->_chosen($id);

	foreach my $node (map { $self->{nodes}{$_} } @started)
	{
		croak 'Kafka is running already' if $node->{pid};
		$node->{pid} = $self->_spawn($node, 'Broker', $node->{command_port}, $self->brokers, $node->{properties});
	}
	wait_until(
		'Kafka is ready',
		sub {
			foreach my $node (map { $self->{nodes}{$_} } @started)
			{
				croak "Kafka ended at start, see $node->{log}" unless _alive($node);
			}
			return $self->_answers;
		},
		# three at once take their time on a busy machine
		deadline => 2 * $Idem::Wait::deadline);
	return;
}

# Ends it properly, as an operator does.
sub stop { return $_[0]->_end('TERM', $_[1]) }

# Ends it as a power failure does.
sub kill9 { return $_[0]->_end('KILL', $_[1]) }

sub freeze
{
	my ($self, $id) = @_;

	$self->_signal('STOP', $id);
	wait_until('Kafka is frozen', sub { return !grep { !is_stopped($self->pid($_)) } $self->_chosen($id) });
	return;
}

sub thaw { return $_[0]->_signal('CONT', $_[1]) }

sub _signal
{
	my ($self, $signal, $id) = @_;

	kill $signal, $self->{nodes}{$_}{pid} foreach $self->_chosen($id);
	return;
}

sub create_topic
{
	my ($self, $topic, @options) = @_;

	return $self->create_topics([$topic], @options);
}

# As many replicas as there are nodes.
sub create_topics
{
	my ($self, $topics, $partitions, %settings) = @_;

	$self->administrate('create', join(',', @$topics), $partitions // 1, scalar $self->_ids,
		map { "$_=$settings{$_}" } sort keys %settings);
	wait_until(
		"topics @$topics have leaders",
		sub {
			my $seen = $self->_metadata;
			my %there = map { $_ => 1 } $seen =~ /topic "(.*?)" with/g;
			return (!(grep { !$there{$_} } @$topics) && $seen !~ /leader -1|Leader not available/, $seen);
		});
	return;
}

sub delete_topic
{
	my ($self, $topic) = @_;

	$self->administrate('delete', $topic);
	wait_until("topic $topic is gone",
		sub { my $seen = $self->_metadata; return ($seen !~ /topic "\Q$topic\E"/, $seen) });
	return;
}

# Changes settings of a topic.
sub configure_topic
{
	my ($self, $topic, %settings) = @_;

	$self->administrate('set', $topic, map { "$_=$settings{$_}" } sort keys %settings);
	return;
}

# Takes a right on a topic from everybody, and gives it back.  (Needs acl => 1;
# what no rule is about is allowed.)
sub deny { return $_[0]->administrate('deny', $_[1], $_[2]) }
sub allow { return $_[0]->administrate('allow', $_[1], $_[2]) }

# Has a broker carry out a command of test/support/clients/Broker.java.
sub administrate
{
	my ($self, @words) = @_;
	my ($node) = grep { $_->{pid} } map { $self->{nodes}{$_} } $self->_ids;
	my $socket = IO::Socket::INET->new(PeerAddr => '127.0.0.1', PeerPort => $node->{command_port})
	  or croak "no broker takes \"@words\": $!";

	print $socket "@words\n";
	IO::Select->new($socket)->can_read($Idem::Wait::deadline) or croak "\"@words\" was not answered";
	my $answer = <$socket> // 'the broker has gone';
	croak "\"@words\" failed: $answer" unless $answer eq "ok\n";
	return;
}

# Writes [key, value] pairs with Kafka's own Java producer.
sub produce_with_java
{
	my ($self, $topic, @pairs) = @_;

	$self->_tool_with(
		join('', map { "$_->[0]\t$_->[1]\n" } @pairs),
		'org.apache.kafka.tools.ConsoleProducer',
		'--bootstrap-server', $self->brokers, '--topic', $topic, '--reader-property', 'parse.key=true');
	return;
}

# Runs a Java program of test/support/clients; gives what it printed.
sub run_java
{
	my ($self, $program, @arguments) = @_;
	my ($output, $errors) = ('', '');

	IPC::Run::run(
		[ @java, '-Dorg.slf4j.simpleLogger.defaultLogLevel=error', _jars(), $program, @arguments ],
		'<', \undef, '>', \$output, '2>', \$errors, IPC::Run::timeout($Idem::Wait::deadline))
	  or croak "$program failed: $errors";
	return $output;
}

# Rewinds a group with the manual's command, once Kafka has seen its members leave.
sub rewind
{
	my ($self, $group, $topic) = @_;
	my (undef, @printed) = split ' ', (blocks('Rewind a group'))[0];
	my %ours = ('kafka1:9092' => $self->brokers, wallet => $group, 'shop.orders' => $topic);

	return wait_until('the group is rewound', sub {
		my $said = $self->run_java('org.apache.kafka.tools.consumer.group.ConsumerGroupCommand',
			map { $ours{$_} // $_ } @printed);

		return (scalar $said =~ /\Q$topic\E +0 +0/, $said);
	});
}

# Moves a partition to a single node.
sub reassign
{
	my ($self, $topic, $partition, $id) = @_;

	$self->administrate('reassign', $topic, $partition, $id);
	wait_until("node $id leads $topic/$partition", sub { return $self->leader($topic, $partition) == $id });
	return;
}

# The file with a partition's first records, on the first node.
sub segment
{
	my ($self, $topic, $partition) = @_;

	return sprintf '%s/data/%s-%d/%020d.log', $self->{nodes}{1}{folder}, $topic, $partition, 0;
}

# The node that leads a partition.
sub leader
{
	my ($self, $topic, $partition) = @_;
	my ($part) = $self->_metadata =~ /topic "\Q$topic\E" with(.*?)(?:\n  topic|\z)/s;

	return ($part // '') =~ /partition $partition, leader (\d+)/ ? $1 : croak "nobody leads $topic/$partition";
}

# auto.create.topics.enable is off: an event for a topic that is not there must
# not bring it into being.  The session is short because after kill9 the
# controller lets the broker in again only when the old session is over.
sub _configure
{
	my ($self, $id, %options) = @_;
	my $node = $self->{nodes}{$id};
	my $copies = scalar $self->_ids;
	my $in_sync = $copies > 1 ? 2 : 1;
	my ($listen, $advertise, $protocol) = $options{proxy}
	  ? (",PROXIED://127.0.0.1:$node->{proxied_port}", ",PROXIED://127.0.0.1:$node->{proxy_port}", ',PROXIED:PLAINTEXT')
	  : ('', '', '');
	my $session = $copies > 1 ? $short_session : $long_session;
	my $more = '';
	my $controller = $ENV{IDEM_ZOOKEEPER} ? '' : ",CONTROLLER://127.0.0.1:$node->{controller_port}";

	foreach my $name (sort keys %{ $options{listeners} // {} })
	{
		my %settings = %{ $options{listeners}{$name} };

		$listen .= ",$name://127.0.0.1:$node->{listener_port}{$name}";
		$advertise .= ",$name://localhost:$node->{listener_port}{$name}";
		$protocol .= ",$name:" . delete $settings{protocol};
		$more .= "listener.name.\L$name\E.$_=$settings{$_}\n" foreach sort keys %settings;
	}
	$node->{properties} = "$node->{folder}/server.properties";
	PostgreSQL::Test::Utils::append_to_file($node->{properties}, <<EOF_PROPERTIES);
node.id=$id
@{[ $self->_quorum ]}
listeners=BROKER://127.0.0.1:$node->{port}$controller$listen
advertised.listeners=BROKER://127.0.0.1:$node->{port}$advertise
listener.security.protocol.map=BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT$protocol
inter.broker.listener.name=BROKER
log.dirs=$node->{folder}/data
auto.create.topics.enable=false
log.retention.ms=-1
offsets.topic.replication.factor=$copies
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=$copies
transaction.state.log.min.isr=$in_sync
min.insync.replicas=$in_sync
group.initial.rebalance.delay.ms=0
broker.heartbeat.interval.ms=500
$session
$more
EOF_PROPERTIES
	PostgreSQL::Test::Utils::append_to_file($node->{properties}, <<EOF_PROPERTIES) if $options{acl};
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
EOF_PROPERTIES
	PostgreSQL::Test::Utils::append_to_file($node->{properties}, $options{conf}) if $options{conf};
	return;
}

# The properties that say who keeps the cluster's metadata.  ZooKeeper takes the port of the first controller.
sub _quorum
{
	my ($self) = @_;
	my $voters = join ',', map { "$_\@127.0.0.1:$self->{nodes}{$_}{controller_port}" } $self->_ids;

	return "zookeeper.connect=127.0.0.1:$self->{nodes}{1}{controller_port}\nzookeeper.connection.timeout.ms=120000"
	  if $ENV{IDEM_ZOOKEEPER};
	return "process.roles=broker,controller\ncontroller.quorum.voters=$voters\ncontroller.listener.names=CONTROLLER";
}

# It runs until the keeper ends.
sub _start_zookeeper
{
	my ($self) = @_;
	my $folder = tempdir('zookeeperXXXXXX', DIR => $ENV{IDEM_KEEPER});

	append_to_file("$folder/properties", <<EOF_PROPERTIES);
dataDir=$folder/data
clientPort=$self->{nodes}{1}{controller_port}
clientPortAddress=127.0.0.1
admin.enableServer=false
EOF_PROPERTIES
	return $self->_spawn({ folder => $folder, log => $self->{nodes}{1}{log} },
		'org.apache.zookeeper.server.ZooKeeperServerMain', "$folder/properties");
}

# The folder that Kafka's tool has formatted for node 1, with the ids of this one.  (An id
# of a folder is 22 characters, of which the last has 2 bits.)
sub _format
{
	my ($self, $id) = @_;
	my $data = "$self->{nodes}{$id}{folder}/data";
	my $formatted = "$ENV{IDEM_KAFKA_PREPARED}/formatted";
	my $folder_id = 'idem-tests-directory-' . substr 'AQgw', $id - 1, 1;

	PostgreSQL::Test::Utils::system_or_bail('cp', '-R', $formatted, $data);
	unlink "$data/meta.properties" or croak "$data/meta.properties: $!";
	PostgreSQL::Test::Utils::append_to_file("$data/meta.properties",
		slurp_file("$formatted/meta.properties") =~ s/^node\.id=.*/node.id=$id/mr =~ s/^directory\.id=.*/directory.id=$folder_id/mr);
	return;
}

sub _jars { return ('-cp', ($_[0] // $ENV{IDEM_KAFKA_JARS}) . "/*:$ENV{IDEM_KAFKA_PREPARED}/clients.jar") }

# Runs a tool of Kafka to its end; its output goes to the log.
sub _tool_with
{
	my ($self, $input, @command) = @_;
	my $output = '';
	my $done = IPC::Run::run(
		[ @java, '-Dorg.slf4j.simpleLogger.defaultLogLevel=warn', _jars(), @command ],
		'<', \$input, '>&', \$output, IPC::Run::timeout($Idem::Wait::deadline));

	PostgreSQL::Test::Utils::append_to_file($self->{nodes}{1}{log}, $output);
	croak "@command failed: $output" unless $done;
	return;
}

# Has test/support/runner/keeper start the broker; returns its process id.
sub _spawn
{
	my ($self, $node, @command) = @_;

	unlink "$node->{folder}/pid";
	PostgreSQL::Test::Utils::append_to_file("$ENV{IDEM_KEEPER}/wanted",
		join("\t", $node->{log}, "$node->{folder}/pid", @{ $self->{java} }, _jars($ENV{IDEM_ZOOKEEPER}), @command)
		  . "\n");
	return wait_until('the keeper has started a broker', sub { return _pid($node) });
}

# Process id of a broker that the keeper has started, or false.
sub _pid
{
	my ($node) = @_;
	my $file = "$node->{folder}/pid";

	return -s $file && slurp_file($file) + 0;
}

sub _alive { return $_[0]->{pid} && kill 0, $_[0]->{pid} }

# What kcat tells of the cluster; empty when it gets no answer.
sub _metadata
{
	my ($self) = @_;
	my $output = '';

	IPC::Run::run([ 'kcat', '-L', '-m', 5, '-b', $self->brokers ],
		'<', \undef, '>', \$output, '2>', '/dev/null');
	return $output;
}

# Ready means: all nodes that run are there, and each partition is led.
sub _answers
{
	my ($self) = @_;
	my $running = grep { $_->{pid} } values %{ $self->{nodes} };
	my $seen = $self->_metadata;

	return ($seen =~ /^ $running brokers:/m && $seen !~ /leader -1|Leader not available/, $seen);
}

sub _end
{
	my ($self, $signal, $id) = @_;

	my @ending = grep { $_->{pid} } map { $self->{nodes}{$_} } $self->_chosen($id);

	# A frozen process takes SIGTERM only once it goes on.
	kill($signal, $_->{pid}) && kill 'CONT', $_->{pid} foreach @ending;
	foreach my $node (@ending)
	{
		wait_until("Kafka ends after SIG$signal", sub { return !_alive($node) });
		delete $node->{pid};
		# Another process may get this id, and _take_over would take it for the broker.
		unlink "$node->{folder}/pid";
	}
	$self->{kept} = 0;
	return;
}

END
{
	my $status = $?;

	$_->kill9 foreach grep { $status || !$_->{kept} } @all;
	$? = $status;
}

1;
