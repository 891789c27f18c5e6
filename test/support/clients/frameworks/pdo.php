<?php

// Runs a step of shop_pdo.php.
// Usage: php pdo.php PROGRAM order KEY BODY | recover | consume HEX... | requeued | break SQL
//                            | deliver OFFSET ID KEY SOURCE HEX | ask

require $argv[1];

$db = new Database('pgsql:');
$arguments = array_slice($argv, 3);

switch ($argv[2]) {
    case 'order':
        $response = placeOrder($db, 42, ...$arguments);
        echo "{$response['status']} {$response['body']}\n";
        break;
    case 'recover':
        $provider = new Database('pgsql:');
        recoverPayments($db, fn ($key, $amount) => $provider->row('SELECT bank(?, ?)', $key, $amount)['bank']
            ?? throw new RuntimeException('timeout'));
        break;
    case 'consume':
        foreach ($arguments as $offset => $hex) {
            $message = ['topic' => 't', 'kafka_partition' => 0, 'kafka_offset' => $offset, 'event_id' => "e-$hex",
                'key' => null, 'value' => hex2bin($hex), 'source' => null,
                'headers' => bytesArray(['a', "\0", 'b', null])];
            while (consume($db, $message) !== null);
        }
        break;
    case 'deliver':
        [$offset, $id, $key, $source, $hex] = $arguments;
        $message = ['topic' => 't', 'kafka_partition' => 0, 'kafka_offset' => $offset, 'event_id' => $id, 'key' => $key,
            'value' => hex2bin($hex), 'source' => $source, 'headers' => bytesArray(['ce_source', $source])];
        while (consume($db, $message) !== null);
        break;
    case 'ask':
        echo mayConsume($db) ? 'run' : 'wait';
        break;
    case 'break':
        $recovery = fn () => recoverPayments($db, fn () => 'DECLINED');
        foreach ([fn () => $db->row(...$arguments), $recovery, $recovery] as $action) {
            try {
                $action();
            } catch (PDOException $error) {
                error_log($error->getMessage());
            }
        }
        break;
    case 'requeued':
        applyRequeued($db);
}
