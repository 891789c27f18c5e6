# The page of the lab in a real browser: each scene's numbers against the database, every switch by
# keyboard, and screens narrow and wide.
#
# needs: kafka psycopg browser
# forms: extension

use strict;
use warnings FATAL => 'all';
use utf8;

use PostgreSQL::Test::Utils;
use Test::More;

use Idem::Browser;
use Idem::Lab;
use Idem::Wait;

my $lab = Idem::Lab->new;
my $browser = Idem::Browser->new;

# What the page shows once it has come to rest: [tally], [numbers of the hops], sentence.
sub seen
{
	return wait_until('the run to be over', sub {
			my $seen = $browser->run(q{
				const text = element => element.textContent;
				return document.body.matches('.running') || !document.querySelector('#tally b') ? null : {
					tally: [...document.querySelectorAll('#tally b')].map(text).join(' '),
					hops: [...document.querySelectorAll('#hops output')].map(text).join(' '),
					sentence: text(document.querySelector('#sentence')),
					title: text(document.querySelector('#title'))}});
			return ($seen, 'it runs');
		});
}

# The same from the tables, of the last run with a hundred customers.
sub counted
{
	my $run = $lab->value('wallet', q{SELECT split_part(customer, '-', 2)::int AS run FROM wallet GROUP BY run HAVING count(*) = 100 ORDER BY run DESC LIMIT 1});
	my $tally = $lab->value('wallet', "SELECT count(*) FILTER (WHERE rupees = 0) || ' ' || count(*) FILTER (WHERE rupees = 50)
		|| ' ' || count(*) FILTER (WHERE rupees = 100) FROM wallet WHERE customer LIKE '%-$run'");
	my $orders = $lab->value('shop', "SELECT count(*) FROM orders WHERE customer LIKE '%-$run'");

	return ($tally, $orders);
}

sub agrees
{
	my ($what, $seen) = @_;
	my ($tally, $orders) = counted();

	utf8::encode($what);
	is($seen->{tally}, $tally, "$what: the page shows what the wallets hold");
	is((split ' ', $seen->{hops})[2], $orders, "$what: and how many orders there are") if $seen->{hops} =~ /\d/;
	return;
}

# The story, with "Go on" alone.  What is told in each scene, by its tallies.
my %told = (
	'1  The complaint' => [ ('0 97 3') x 2 ],
	'2  A guess' => [ ('0 97 3') x 2 ],
	'3  A lost reply' => [ '0 100 0', ('0 97 3') x 2, '0 100 0' ],
	'4  A lost message' => [ ('0 100 0') x 2, ('3 97 0') x 4, '0 100 0' ],
	'5  A lost receipt' => [ '0 100 0', ('0 97 3') x 2, '0 100 0' ],
	'6  A lost bookmark' => [ '0 100 0', ('0 97 3') x 2, '0 100 0' ],
	'7  Which guard does the work?' => [ ('0 100 0') x 3, ('0 97 3') x 4, '3 97 0' ]);

$browser->size(1280, 900, 'light');
$browser->open($lab->address);
my %found;
for (my $seen = seen(); $seen->{title} !~ /^8/; $seen = seen())
{
	push @{ $found{ $seen->{title} } }, $seen->{tally};
	agrees("$seen->{title}, $seen->{sentence}", $seen);
	$browser->press('#go', $Idem::Browser::ENTER);
}
is_deeply(\%found, \%told, 'each scene shows what it speaks of');

# The map: which guard helps against which failure, as the runs have it.
my $map = wait_until('every guard to be tried against every failure', sub {
		my $map = $browser->run('return [...document.querySelectorAll("#pairs tbody tr")].map(row => [...row.querySelectorAll("button")].map(cell => cell.textContent))');
		return (!(grep { /…/ } map { @$_ } @$map) && $map, 'some are left');
	});
my ($yes, $no) = ('helps', 'does not help');
is_deeply($map, [ [ $yes, $no, $no, $no ], [ $no, $yes, $yes, $no ], [ $no, $no, $yes, $no ], [ $no, $no, $yes, $yes ], [ $no, $no, $yes, $yes ] ],
	'the map says which guard helps');
$browser->press('#reply-inbox', $Idem::Browser::ENTER);
is(seen()->{sentence}, '3 customers got too much. “Inbox” does not help here.', 'a cell opens its switches, and says what came of them');

# What a reader sees of a run that failed.
$browser->run(q{
	const usual = window.fetch;
	window.fetch = async (path, wish) => wish?.body.includes('"tag"')  // the runs of the map have none
		? new Response('{"detail": "Kafka did not come back"}', { status: 500 }) : usual(path, wish)});
$browser->press('#again', $Idem::Browser::ENTER);
wait_until('the page to say that the run broke off',
	sub { my $said = $browser->run('return document.querySelector("#sentence").textContent'); ($said =~ /^This run broke off/, $said) });
is($browser->run('return document.querySelector("#dots").textContent + document.querySelector("#tally").textContent'),
	'Kafka did not come back', 'a run that failed leaves no numbers, and its reason');
$browser->press('#show-rows', $Idem::Browser::ENTER);
like($browser->run('return document.querySelector("#rows").textContent'), qr/no rows to show/, 'and no rows');

# Opens a fresh page at this address, and waits for its run.
sub visit
{
	my ($fragment) = @_;

	$browser->open('about:blank');
	$browser->open($lab->address . "/#$fragment");
	return seen();
}

is(visit('scene=9&step=0&fail=reply,fire&guard=inbx&seed=1.5')->{tally}, '0 97 3', 'invalid parts of the address are ignored');

$browser->command('Page.addScriptToEvaluateOnNewDocument',
	source => 'window.EventSource = class extends EventSource { constructor(url) { super(url); window.stream = this; } }');
visit('scene=1');
$browser->run('addEventListener("pagehide", () => { sessionStorage.closed = stream.readyState === stream.CLOSED; })');
visit('scene=1');
is($browser->run('return sessionStorage.closed'), 'true', 'a page that is left keeps no connection');

foreach my $screen ([ 375, 667 ], [ 1366, 768 ])
{
	my $width = $screen->[0];

	$browser->size(@$screen, 'light');
	visit('scene=3&step=3&fail=reply&guard=key');
	ok($browser->run('const box = document.querySelector("#to-rows").getBoundingClientRect(); return box.height > 0 && box.bottom < innerHeight'),
		"$width pixels: the rows are announced on the first screen");
	$browser->press('#to-rows', $Idem::Browser::ENTER);
	wait_until('the rows to scroll into view',
		sub { ($browser->run('return document.querySelector("#rows table")?.getBoundingClientRect().bottom < innerHeight'), 'they are below') });
	ok($browser->run('return [...document.querySelectorAll("#rows .table")].every(table => table.scrollWidth <= table.clientWidth)'),
		"$width pixels: all their columns are visible");

	visit('scene=9');
	ok($browser->run('return [...document.querySelectorAll("#bench [role=switch]")].every(one => one.scrollHeight <= one.clientHeight)'),
		"$width pixels: no label overflows its switch");

	visit('scene=5&step=1&fail=acknowledgement');
	wait_until('the messages of the topic', sub { ($browser->run('return !!document.querySelector("#rows table")'), 'there are none') });
	ok($browser->run('const table = document.querySelector("#rows .table"); return table.scrollWidth <= table.clientWidth'),
		"$width pixels: the messages of the topic are not cut off");

	visit('scene=8');
	$browser->press('#show-all', $Idem::Browser::ENTER);
	$browser->press('#cells .cell', $Idem::Browser::DOWN x 23 . $Idem::Browser::ENTER);
	like(seen()->{title}, qr/^9/, "$width pixels: a cell in the last row of the map opens its run");
	cmp_ok($browser->run('return document.querySelector("#sentence").getBoundingClientRect().top'), '>=', 0,
		"$width pixels: and its result is on the screen");
}

# Every switch by keyboard, in the last scene.
$browser->open('about:blank');  # a new page, whose runs do not fail
$browser->open($lab->address . '/#scene=9&step=0&fail=&guard=&seed=7');
seen();
foreach my $name (@{ $browser->run('return [...document.querySelectorAll("[role=switch]")].map(one => one.dataset.name)') })
{
	my $switch = "[data-name=$name]";
	my $is_on = sub { $browser->run("return document.querySelector('$switch').getAttribute('aria-checked')") };

	$browser->press($switch, ' ');
	is($is_on->(), 'true', "$name: the space bar switches it on");
	like($browser->run('return location.hash'), qr/[=,]$name\b/, "$name: and the address says so");
	agrees($name, seen());
	$browser->press($switch, ' ');
	is($is_on->(), 'false', "$name: and off again");
	seen();
}

# A customer's rows, by keyboard.
$browser->press('#dots [tabindex="0"]', "$Idem::Browser::RIGHT$Idem::Browser::DOWN$Idem::Browser::ENTER");
wait_until('the arrow keys to find Asha, and Enter to show her rows',
	sub { my $title = $browser->run('return document.querySelector("#rows h3")?.textContent ?? ""'); ($title eq 'The rows of Asha', $title) });
is($browser->run('return [...document.querySelectorAll("#rows .table")].pop().querySelector("td:last-child").textContent'), 50, 'she has 50 rupees');

# No scene is wider than the screen, on a phone or on a desk.  The pictures are for people to look at.
foreach my $screen ([ 360, 740 ], [ 1280, 900 ])
{
	foreach my $scene (1 .. 9)
	{
		$browser->size(@$screen, 'light');
		$browser->open('about:blank');
		$browser->open($lab->address . "/#scene=$scene");
		seen();
		ok($browser->run('return document.documentElement.scrollWidth <= innerWidth'), "scene $scene fits into $screen->[0] pixels");
		foreach my $scheme (qw(light dark))
		{
			$browser->size(@$screen, $scheme);
			$browser->picture("$scene-$screen->[0]-$scheme");
		}
	}
}
is($browser->complaints, '', 'the browser has nothing to complain of');
unlike(slurp_file("$PostgreSQL::Test::Utils::log_path/lab.log"), qr/BrokenPipeError|ConnectionResetError/, 'closed pages leave no traceback');

done_testing;
