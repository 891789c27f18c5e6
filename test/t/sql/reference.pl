# The functions of docs/reference.md: each has the signature that the page gives, and its example runs.
#
# forms: both

use strict;
use warnings FATAL => 'all';

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Cluster;

my $conf = "fsync = off\nclient_min_messages = warning\n";
my $extension = Idem::Cluster->start_new('main', preload => 0, conf => "idem.call_grace = 0\nidem.lease = '1 h'\n$conf");
my $plain = Idem::Cluster->start_new('plain', plain => 1, conf => $conf);
my $page = slurp_file('docs/reference.md');
my @functions = $page =~ /^### `([\w.]+)`$/mg;
my ($plain_section) = $page =~ /^## Functions of the plain SQL install\n(.*?)^## /ms;
my %plain_only = map { $_ => 1 } $plain_section =~ /^### `([\w.]+)`$/mg;
my %entry = map { $_ => [ $page =~ /^### `\Q$_\E`\n\n`\((.*?)\)`([^\n]*)\n.*?^```sql\n(.*?)^```$/ms ] } @functions;

sub example
{
	my @names = @_;

	return join '', map { $entry{$_}[2] } @names;
}

$extension->value("CREATE ROLE shop_app; SELECT idem.hash_key_add('2026-11')");

# What an example presupposes.  Each starts without records, events and letters.
my $parked = example('outbox_emit') . "UPDATE idem.outbox SET parked_at = now(), last_error = 'refused';\n";
my $dead = example('inbox_fail') =~ s/\);/, max_attempts => 1);/r;
my %before = (
	(map { $_ => example('idem_try_insert') } qw(idem_complete idem_renew idem_before_call idem_yield idem_defer idem_mark_unknown idem_lookup idem.test_end_lease)),
	(map { $_ => example(qw(idem_try_insert idem_mark_unknown)) } qw(idem_resolve idem_take_unresolved)),
	idem_retry => example(qw(idem_try_insert idem_mark_unknown)) . "UPDATE idem.idempotency SET unknown_at = '2026-11-30 15:00+00';\n",
	(map { $_ => example(qw(idem_try_insert idem_complete)) } qw(idem_withdraw idem_erase)),
	(map { $_ => "\\getenv namespace IDEM_NAMESPACE\n" . example('idem_schedule') } qw(idem_unschedule idem_cancel)),
	idem_confirm => example(qw(idem_try_insert idem_before_call)),
	(map { $_ => "\\getenv namespace IDEM_NAMESPACE\n" }
		qw(idem_call_key idem_claim_calls idem_list_unknown idem_schedule)),
	idem_move_keys => example('idem_pause') . "INSERT INTO idem.topic_partitions VALUES ('shop.orders', 3, 6);\n",
	idem_requeue => $parked,
	idem_discard => $parked,
	idem_resend => example('outbox_emit') . "UPDATE idem.outbox SET published_at = now(), kafka_partition = 0, kafka_offset = 0;\n",
	inbox_apply_many => example('inbox_apply'),
	inbox_requeue => $dead,
	inbox_discard => $dead,
	inbox_mark_applied => $dead,
	'idem.hash_key_import' => "SELECT sha256('secret') AS secret \\gset\n");
my %table_of = (idem_try_insert => 'idempotency', outbox_emit => 'outbox', inbox_apply => 'inbox', inbox_mark_applied => 'inbox', inbox_fail => 'dead_letter');
my %output = (inbox_apply => 't', inbox_apply_many => "t\n{t,f,f}", inbox_apply_ordered => '{new}', idem_key => 'k');

# The shorthands of the page, as the catalog has them.
my %result = (claim => 'idem.idem_claim', response => 'idem.idem_http');

foreach my $name (@functions)
{
	my $node = $plain_only{$name} ? $plain : $extension;
	my ($arguments, $returns) = @{ $entry{$name} };
	my ($schema, $function) = $name =~ /\./ ? split(/\./, $name) : ('public', $name);
	my @overloads = split /\n/, $node->value(<<"EOF_SQL");
SELECT pg_get_function_identity_arguments(oid) || ' -> ' || pg_get_function_result(oid)
FROM pg_proc WHERE pronamespace = '$schema'::regnamespace AND proname = '$function' AND prokind = 'f'
EOF_SQL

	# Result columns can be OUT arguments or a TABLE.  A consumer's name is text, whatever the overload.
	foreach (@overloads)
	{
		s/INOUT ([^,]+)/$1, OUT $1/;
		s/^(.*?), OUT (.*) -> .*/$1 -> $2/;
		s/OUT |SETOF |"//g;
		s/TABLE\((.*)\)/$1/;
		s/idem\.id\b/id/g;
		s/timestamp with time zone/timestamptz/g;
		s/^consumer id/consumer text/;
	}
	$arguments =~ s/ ?\[(?!\])|(?<!\[)\]//g;
	$arguments =~ s/\bcontent\b/bytea/;
	my $result = $returns =~ /`(.*)`/ ? $1 : $returns =~ /\b(claim|response)\b/ ? $result{$1} : $returns ? '' : 'void';
	my $signature = "$arguments -> $result";
	ok(scalar(grep { $result ? $_ eq $signature : index($_, $signature) == 0 } @overloads), "$name: the signature")
	  or diag(join "\n", $signature, @overloads);

	my $sql = ($before{$name} // '') . example($name);
	my $ran = $node->try(($plain_only{$name} ? "SET SESSION AUTHORIZATION idem_owner;\n" : '') . $sql);
	$node->value("DELETE FROM idem.$table_of{$_}") foreach grep { index($sql, $_) >= 0 } keys %table_of;
	is($ran->{error}, '', "$name: the example");
	like(example($name), qr/\b\Q$name\E\(/, "$name: which calls it");
	is($ran->{output}, $output{$name}, "$name: its result") if $output{$name};
}
cmp_ok(scalar @functions, '>', 40, 'the page has functions');
is_deeply([ sort keys %plain_only ], [qw(idem.plain_version idem.uninstall)], 'and those of the plain SQL install');
is($plain->value("SELECT to_regnamespace('idem') IS NULL"), 't', 'idem.uninstall: idem is gone');

done_testing();
