<?php

// Claims, confirms and completes a call with Laravel and a read host.  Usage: php laravel.php STANDBY_PORT METHOD

require 'Illuminate/Database/autoload.php';

[, $standby, $method] = $argv;
$manager = new Illuminate\Database\Capsule\Manager();
$manager->addConnection(['driver' => 'pgsql', 'host' => getenv('PGHOST'), 'database' => getenv('PGDATABASE'),
    'read' => ['port' => $standby], 'write' => ['port' => getenv('PGPORT')], 'sticky' => true]);
$db = $manager->getConnection();

[$claim] = $db->transaction(fn () => $db->$method(
    "SELECT * FROM idem_try_insert(?, ?, idem_hash(?::jsonb), 'payment', call_timeout => '10 min')",
    [42, $method, '{}'],
));
$owner = [42, $method, $claim->attempt];
$db->$method('SELECT idem_confirm(?, ?, ?)', $owner);
[$response] = $db->transaction(fn () => $db->$method(
    "SELECT * FROM idem_complete(?, ?, ?, 201, decode(?, 'hex'))",
    [...$owner, bin2hex("\0\xff")],
));
echo bin2hex(stream_get_contents($response->body));
