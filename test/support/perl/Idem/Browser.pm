# A browser without a window: Chromium, told what to do by its driver (WebDriver).
#
#	my $browser = Idem::Browser->new;
#	$browser->size(360, 740, 'dark');
#	$browser->open('http://127.0.0.1:8050');
#	$browser->press('#go', $Idem::Browser::ENTER);
#	my $text = $browser->run('return document.querySelector("h1").textContent');

package Idem::Browser;

use strict;
use warnings FATAL => 'all';

use Carp qw(croak);
use HTTP::Tiny ();
use IPC::Run ();
use JSON::PP ();
use MIME::Base64 qw(decode_base64);
use PostgreSQL::Test::Utils;

use Idem::Wait;

# Keys that have no character, as WebDriver names them.
our ($TAB, $ENTER, $RIGHT, $DOWN) = ("\N{U+E004}", "\N{U+E007}", "\N{U+E014}", "\N{U+E015}");

sub new
{
	my ($class) = @_;
	my $self = bless { out => '' }, $class;
	my $home = PostgreSQL::Test::Utils::tempdir_short();
	# Its sandbox refuses to start as root.
	my @flags = qw(--headless=new --disable-gpu --disable-quic --no-first-run --disable-background-networking
	  --disable-component-update --disable-sync);
	push @flags, '--no-sandbox' if $> == 0;

	# The kernel ends the driver when this process ends, however that happens, and the browser with the driver.
	append_to_file("$home/browser", "#!/bin/sh\nexec setpriv --pdeathsig KILL chromium \"\$\@\"\n");
	chmod 0755, "$home/browser" or croak "$home/browser: $!";
	$self->{process} = IPC::Run::start(
		[ 'setpriv', '--pdeathsig', 'TERM', 'env', "HOME=$home", 'chromedriver', '--port=0' ],
		'<', \undef, '>&', \$self->{out}, IPC::Run::timeout(7200));
	wait_until('the driver of the browser',
		sub { $self->{process}->pump_nb; (($self->{port}) = $self->{out} =~ /on port (\d+)\./, $self->{out}) });
	$self->{session} = '';
	$self->{session} = '/' . $self->ask('', capabilities => { alwaysMatch => {
		'goog:chromeOptions' => { binary => "$home/browser", args => [ @flags, "--user-data-dir=$home/data" ] },
		'goog:loggingPrefs' => { browser => 'ALL' } } })->{sessionId};
	return $self;
}

sub ask
{
	my ($self, $path, %what) = @_;
	my $answer = HTTP::Tiny->new(timeout => 300)->post("http://127.0.0.1:$self->{port}/session$self->{session}$path",
		{ content => JSON::PP->new->ascii->encode(\%what) });

	croak "the browser: $answer->{content}" unless $answer->{success};
	return JSON::PP::decode_json($answer->{content})->{value};
}

sub command
{
	my ($self, $command, %with) = @_;

	return $self->ask('/goog/cdp/execute', cmd => $command, params => \%with);
}

# A screen of so many pixels, light or dark.  Nothing moves on it, so that pictures show the end.
sub size
{
	my ($self, $width, $height, $scheme) = @_;

	$self->command('Emulation.setDeviceMetricsOverride',
		width => $width, height => $height, deviceScaleFactor => 1, mobile => $width < 600 ? JSON::PP::true : JSON::PP::false);
	$self->command('Emulation.setEmulatedMedia', features => [
		{ name => 'prefers-color-scheme', value => $scheme }, { name => 'prefers-reduced-motion', value => 'reduce' } ]);
	return;
}

sub open { my ($self, $url) = @_; $self->ask('/url', url => $url); return }

# The value that the body of a JavaScript function returns.
sub run { my ($self, $script) = @_; return $self->ask('/execute/sync', script => $script, args => []) }

# Goes to an element by the Tab key, and presses keys there.
sub press
{
	my ($self, $selector, $keys) = @_;

	foreach (1 .. 100)
	{
		return $self->keys($keys) if $self->run("return document.activeElement.matches('$selector')");
		$self->keys($TAB);
	}
	croak "the Tab key does not lead to $selector";
}

sub keys
{
	my ($self, $keys) = @_;

	$self->ask('/actions', actions => [ { type => 'key', id => 'keyboard',
		actions => [ map { ({ type => 'keyDown', value => $_ }, { type => 'keyUp', value => $_ }) } split //, $keys ] } ]);
	return;
}

# Beside the logs of the test, which --keep keeps.
sub picture
{
	my ($self, $name) = @_;
	my $file = "$PostgreSQL::Test::Utils::log_path/$name.png";

	CORE::open(my $to, '>:raw', $file) or croak "$file: $!";
	print $to decode_base64($self->command('Page.captureScreenshot', format => 'png')->{data});
	close $to or croak "$file: $!";
	return;
}

# What is in its console since it was asked last.
sub complaints { my ($self) = @_; return join "\n", map { $_->{message} } @{ $self->ask('/se/log', type => 'browser') } }

sub DESTROY
{
	my ($self) = @_;

	return if ${^GLOBAL_PHASE} eq 'DESTRUCT' || !$self->{process};
	HTTP::Tiny->new->delete("http://127.0.0.1:$self->{port}/session$self->{session}");
	$self->{process}->kill_kill;
	return;
}

1;
