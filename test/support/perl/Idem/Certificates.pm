# Certificates for tests, made by openssl: an authority, and what it signs.
#
#	my $ca = Idem::Certificates->new;
#	$ca->file							certificate of the authority
#	$ca->sign('localhost')				{ certificate, key, both } for a host; days => 0: it expires at once
#
# "both" is a file with key and certificate, as Kafka wants it.

package Idem::Certificates;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use IPC::Run ();
use PostgreSQL::Test::Utils ();

my @key = qw(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes);

sub new
{
	my ($class) = @_;
	my $self = bless { folder => PostgreSQL::Test::Utils::tempdir('certificates'), signed => 0 }, $class;

	_openssl('req', '-x509', @key, '-days', 30, '-subj', '/CN=idem tests', '-keyout', "$self->{folder}/ca.key", '-out', $self->file);
	return $self;
}

sub file { return "$_[0]->{folder}/ca.crt" }

sub sign
{
	my ($self, $host, %options) = @_;
	my $name = "$self->{folder}/" . ++$self->{signed};
	my %files = (key => "$name.key", certificate => "$name.crt", both => "$name.pem");

	PostgreSQL::Test::Utils::append_to_file("$name.ext", "subjectAltName=DNS:$host\n");
	_openssl('req', @key, '-subj', "/CN=$host", '-keyout', $files{key}, '-out', "$name.csr");
	_openssl('x509', '-req', '-in', "$name.csr", '-CA', $self->file, '-CAkey', "$self->{folder}/ca.key", '-CAcreateserial',
		'-days', $options{days} // 30, '-extfile', "$name.ext", '-out', $files{certificate});
	PostgreSQL::Test::Utils::append_to_file($files{both}, join '', map { PostgreSQL::Test::Utils::slurp_file($files{$_}) } qw(key certificate));
	return \%files;
}

sub _openssl
{
	my (@arguments) = @_;
	my $output = '';

	IPC::Run::run([ 'openssl', @arguments ], '<', \undef, '>&', \$output) or croak "openssl @arguments failed: $output";
	return;
}

1;
