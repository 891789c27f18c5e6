# The lab of examples/showcase/lab, on the servers of this run.
#
#	my $lab = Idem::Lab->new;
#	my $run = $lab->run(failures => ['reply'], guards => ['key']);
#	my $rupees = $lab->value('wallet', 'SELECT sum(rupees) FROM wallet');

package Idem::Lab;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use File::Basename qw(dirname);
use HTTP::Tiny ();
use IPC::Run ();
use JSON::PP ();
use PostgreSQL::Test::Utils;

use Idem::Wait;

sub new
{
	my ($class) = @_;
	my $folder = PostgreSQL::Test::Utils::tempdir_short();
	# A file and no pipe, which processes that it leaves behind would keep open.
	my $self = bless { folder => $folder, log => "$PostgreSQL::Test::Utils::log_path/lab.log" }, $class;
	my ($postgres) = grep { -x } map { "$_/postgres" } split /:/, $ENV{PATH};

	append_to_file($self->{log}, '');
	# The kernel ends it when this process ends, however that happens.
	$self->{process} = IPC::Run::start(
		[
			'setpriv', '--pdeathsig', 'TERM', 'env', 'PYTHONDONTWRITEBYTECODE=1', 'PYTHONPATH=examples/showcase:examples/lib',
			'python3', 'examples/showcase/lab', '--folder', $folder, '--bin', dirname($postgres),
			'--kafka-jars', $ENV{IDEM_KAFKA_JARS}, '--port', 8050
		],
		'<', \undef, '>&', $self->{log}, IPC::Run::timeout(1800));
	wait_until('the lab to open',
		sub { my $said = slurp_file($self->{log}); (($self->{address}) = $said =~ m{(http://\S+)}, $said) });
	return $self;
}

sub address { return $_[0]->{address} }
sub folder { return $_[0]->{folder} }

# The answer to a request, as HTTP::Tiny gives it.
sub request
{
	my ($self, $method, $path, %options) = @_;

	return HTTP::Tiny->new(timeout => 600)->request($method, "$self->{address}$path", \%options);
}

# A run with 20 customers, of whom each failure hits one; gives what the page is told.
sub run
{
	my ($self, %wish) = @_;
	my $answer = $self->request('POST', '/runs', content => JSON::PP::encode_json({ customers => 20, %wish }));

	croak "a run failed: $answer->{content}\n" . slurp_file($self->{log}) unless $answer->{success};
	return JSON::PP::decode_json($answer->{content});
}

# For those who read its topic.
sub brokers
{
	my ($self) = @_;

	return slurp_file("$self->{folder}/kafka.properties") =~ /^advertised\.listeners=PLAINTEXT:\/\/(\S+)/m ? $1 : croak 'it has no Kafka';
}

# One value of one of its databases.
sub value
{
	my ($self, $database, $query) = @_;
	my $port = (split /\n/, slurp_file("$self->{folder}/data/postmaster.pid"))[3];
	my ($value, $errors) = ('', '');

	IPC::Run::run([ 'psql', '-XAtq', '-h', $self->{folder}, '-p', $port, '-U', 'postgres', '-d', $database, '-c', $query ],
		'<', \undef, '>', \$value, '2>', \$errors) or croak "$query: $errors";
	chomp $value;
	return $value;
}

# As Ctrl-C does; gives the exit status.
sub stop
{
	my ($self) = @_;

	$self->{process}->signal('INT');
	$self->{process}->finish;
	return $self->{process}->result(0);
}

1;
