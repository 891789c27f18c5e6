# pgpool-II in front of a primary and its standbys, on a free port of 127.0.0.1.
#
#	my $pgpool = Idem::Pgpool->start([ $primary, $standby ], "num_init_children = 6\n");
#	$pgpool->port

package Idem::Pgpool;

use strict;
use warnings FATAL => 'all';

use File::Basename qw(basename);
use IO::Socket::INET ();
use IPC::Run ();
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;

use Idem::Wait;

sub start
{
	my ($class, $nodes, $settings) = @_;
	my $folder = PostgreSQL::Test::Utils::tempdir_short();
	my $port = PostgreSQL::Test::Cluster::get_free_port();
	my $user = getpwuid $<;

	append_to_file("$folder/pcp.conf", '');
	append_to_file("$folder/pgpool.conf", <<"END");
backend_clustering_mode = 'streaming_replication'
listen_addresses = '127.0.0.1'
port = $port
socket_dir = '$folder'
pcp_listen_addresses = ''
pcp_socket_dir = '$folder'
pid_file_name = '$folder/pid'
logdir = '$folder'
pool_passwd = ''
sr_check_user = '$user'
$settings
END
	append_to_file("$folder/pgpool.conf", <<"END") foreach keys @$nodes;
backend_hostname$_ = '${\ $nodes->[$_]->host}'
backend_port$_ = ${\ $nodes->[$_]->port}
END
	my $process = IPC::Run::start(
		[ qw(setpriv --pdeathsig TERM /usr/sbin/pgpool -n -f), "$folder/pgpool.conf", '-F', "$folder/pcp.conf" ],
		'<', \undef, '>&', "$PostgreSQL::Test::Utils::log_path/" . basename($0, '.pl') . '_pgpool.log');

	wait_until('pgpool listens', sub { return IO::Socket::INET->new("127.0.0.1:$port") ? 1 : 0 });
	return bless { port => $port, process => $process }, $class;
}

sub port
{
	my ($self) = @_;

	return $self->{port};
}

sub stop
{
	my ($self) = @_;

	return $self->{process}->kill_kill;
}

1;
