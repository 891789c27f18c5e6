<?php

// A request, recovery and a consumer with PDO, following docs/other-languages.md.  The tables are in
// frameworks/schema.sql.  Work that you add must not end the transaction.
//
// This program can't see the warning that a COMMIT's wait for a synchronous standby was cancelled, because PDO drops
// warnings.  A failover may lose such a commit.  From PHP 8.4 on, Pdo\Pgsql::setNoticeCallback gives you their text.

declare(strict_types=1);

final class Database
{
    private ?PDO $pdo = null;

    public function __construct(public readonly string $dsn)
    {
    }

    public function pdo(): PDO
    {
        return $this->pdo ??= new PDO($this->dsn);
    }

    // Returns the first row or null.  PDO returns bytea as a stream, which would be sent on as "Resource id #33".
    public function row(string $sql, string|int|null ...$values): ?array
    {
        $statement = $this->pdo()->prepare($sql);
        $statement->execute($values);
        $row = $statement->fetch(PDO::FETCH_ASSOC);
        return $row ? array_map(fn ($value) => is_resource($value) ? stream_get_contents($value) : $value, $row) : null;
    }

    public function transaction(callable $work): mixed
    {
        try {
            $this->pdo()->beginTransaction();
            $result = $work();
            $this->pdo->exec('SELECT 1');   // fails if the work has caught a database error
            $this->pdo->commit();
            return $result;
        } catch (Throwable $error) {
            try {
                $this->pdo?->rollBack();
            } catch (PDOException) {
                $this->pdo = null;          // the next statement reconnects
            }
            if (hasSqlstate($error, '25006')) {
                $this->pdo = null;          // read-only: a new connection may reach the primary
            }
            throw $error;
        }
    }
}

// Bytes go through decode(?, 'hex').  With ?::bytea, they would end at their first zero and lose backslashes.
function hex(?string $bytes): ?string
{
    return $bytes === null ? null : bin2hex($bytes);
}

// Makes the text of a bytea[] from Kafka's headers, given as [name, value, name, value, ...].
function bytesArray(array $items): string
{
    return '{' . implode(',', array_map(fn ($item) => $item === null ? 'NULL' : '\\\\x' . hex($item), $items)) . '}';
}

function hasSqlstate(Throwable $error, string $prefixes): bool
{
    return $error instanceof PDOException && preg_match("/^($prefixes)/", $error->errorInfo[0] ?? '');
}

// Classifies an error as in docs/packages.md, except that a lost connection (HY000) is always transient.  Add the
// exceptions of your own libraries.
function kind(Throwable $error): string
{
    return match (true) {
        hasSqlstate($error, '40001|40P01|55P03|25006|57P|08|53|58|HY000') => 'transient',
        hasSqlstate($error, '57014|25P03|25P04|26000') => 'ambiguous',
        hasSqlstate($error, '55000|28|3D|3F|42|XX'), $error::class === Error::class => 'configuration',
        hasSqlstate($error, 'ID006|ID009|22'), $error instanceof ValueError => 'malformed',
        default => 'other',
    };
}

function isRetryable(Throwable $error): bool
{
    return in_array(kind($error), ['transient', 'ambiguous']);
}

// Returns the status, headers (as JSON) and body to send.  Keep the type of $key: PDO would turn any list of header
// values into the one key "Array".
function placeOrder(Database $db, int $customer, ?string $key, string $body): array
{
    $hash = null;
    try {
        return $db->transaction(function () use ($db, $customer, $key, $body, &$hash) {
            if ($key === null) {
                return $db->row("SELECT * FROM idem_http_problem('idempotency_key_missing')");
            }
            // PDO's errors have no column name, so the client's key and body are checked in a statement of their own.
            $hash = $db->row("SELECT idem_key(?), idem_hash(decode(?, 'hex')) AS hash", $key, hex($body))['hash'];
            $claim = $db->row("SELECT * FROM idem_try_insert(?, ?, decode(?, 'hex'), 'order')",
                $customer, $key, hex($hash));
            if (!$claim['run']) {
                return $claim;
            }
            $json = json_encode(['order' => $claim['resource_id']]);
            $db->row('INSERT INTO orders VALUES (?, ?::jsonb)', $claim['resource_id'], $body);
            $db->row("SELECT outbox_emit('shop.orders', ?, 'order-placed', ?::jsonb)", $claim['resource_id'], $json);
            return $db->row('SELECT * FROM idem_complete(?, ?, ?, 201, ?::jsonb)',
                $customer, $key, $claim['attempt'], $json);
        });
    } catch (PDOException $error) {
        $status = match (true) {
            $hash === null && hasSqlstate($error, '22|54') => 400,
            isRetryable($error) => 503,
            default => throw $error,
        };
        return ['status' => $status, 'headers' => '[]', 'body' => ''];
    }
}

// Run this every minute.  The provider must deduplicate by the call key for a day.  It gets that key, the amount and a
// deadline, and returns 'AUTHORIZED' or 'DECLINED'.  It throws if it has no definite answer by then.
function recoverPayments(Database $db, callable $provider): void
{
    if ($db->transaction(fn () => $db->row('SELECT idem_copy_reason() AS reason'))['reason'] !== null) {
        return;
    }
    $rolledBack = 0;
    do {
        $claim = $deadline = null;
        try {
            $deadline = $db->transaction(function () use ($db, $rolledBack, &$claim) {
                $claim = claimPayment($db, $rolledBack);
                return $claim ? markCall($db, $claim) : null;
            });
            if ($deadline) {
                finishPayment($db, $provider, $claim, $deadline);
            }
        } catch (Throwable $error) {
            if (!$claim) {
                throw $error;
            }
            error_log("payment {$claim['resource_id']}: {$error->getMessage()}");
            $rolledBack += $deadline ? 0 : 1;
        }
    } while ($claim);
}

function owner(array $claim): array
{
    return [$claim['principal_id'], $claim['idempotency_key'], $claim['attempt']];
}

// A record whose claim was rolled back is the oldest again, so a second connection locks those.
function claimPayment(Database $db, int $rolledBack): ?array
{
    $other = $rolledBack > 0 ? new Database($db->dsn) : null;
    $other?->pdo()->beginTransaction();
    try {
        $other?->row("SELECT 1 FROM idem_claim_stale('payment', ?)", $rolledBack);
        return $db->row("SELECT *, coalesce(context ->> 'call_key', resource_id::text) AS call_key,
            context ->> 'amount' AS amount FROM idem_claim_stale('payment')");
    } finally {
        $other?->pdo()->rollBack();
    }
}

// Returns the call's deadline, or null if the call must not be repeated.
function markCall(Database $db, array $claim): ?DateTimeImmutable
{
    if (!$claim['run']) {
        $db->row("UPDATE payments SET state = 'UNKNOWN' WHERE id = ?", $claim['resource_id']);
        return null;
    }
    $call = $db->row("SELECT idem_before_call(?, ?, ?, '30 s', '1 day') AS deadline", ...owner($claim));
    return new DateTimeImmutable($call['deadline']);
}

function finishPayment(Database $db, callable $provider, array $claim, DateTimeImmutable $deadline): void
{
    $db->transaction(fn () => $db->row('SELECT idem_confirm(?, ?, ?)', ...owner($claim)));
    $state = null;
    try {
        if (new DateTimeImmutable() < $deadline) {
            $state = $provider($claim['call_key'], $claim['amount'], $deadline);
        }
    } catch (Exception $error) {
        error_log("no answer for {$claim['resource_id']}: " . $error::class);
    }

    // Only this process knows the provider's answer, so it keeps trying to store it.
    $giveUpAt = time() + 60;
    while (true) {
        try {
            $db->transaction(fn () => storeAnswer($db, $claim, $state));
            return;
        } catch (PDOException $error) {
            if (!isRetryable($error) || time() > $giveUpAt) {
                throw $error;
            }
            usleep(random_int(0, 999_999));
        }
    }
}

function storeAnswer(Database $db, array $claim, ?string $state): void
{
    if ($state === null) {
        $db->row("SELECT idem_defer(?, ?, ?, 'no answer', '5 min')", ...owner($claim));
        return;
    }
    $json = json_encode(['state' => $state]);
    $response = [$state === 'AUTHORIZED' ? 201 : 402, $json];
    $db->row('SELECT * FROM idem_complete(?, ?, ?, ?, ?::jsonb)', ...owner($claim), ...$response);
    $db->row('UPDATE payments SET state = ? WHERE id = ?', $state, $claim['resource_id']);
    $event = json_encode(['call_id' => hash('sha256', $claim['call_key']), 'state' => $state]);
    $db->row("SELECT outbox_emit('shop.payments', ?, 'payment-settled', ?::jsonb)", $claim['resource_id'], $event);
}

// Join the consumer group only once this is true.  A consumer in a copy would take the original's events.
function mayConsume(Database $db): bool
{
    return $db->transaction(fn () => $db->row('SELECT inbox_copy_reason() AS reason'))['reason'] === null;
}

// A message has the columns of inbox_take, with its headers from bytesArray(), and its last ce_source as "source".
// Returns null if you may commit the offset, or else the seconds after which to try this message again.  Transient and
// configuration errors are thrown: leave the offset uncommitted, and retry or exit according to kind().
function consume(Database $db, array $message): ?float
{
    try {
        $db->transaction(function () use ($db, $message) {
            if (apply($db, $message) === 'hold') {
                hold($db, $message);
            }
        });
        return null;
    } catch (Throwable $error) {
        return countFailure($db, $message, $error);
    }
}

// Run this every few seconds.
function applyRequeued(Database $db): void
{
    do {
        $letter = null;
        try {
            $db->transaction(function () use ($db, &$letter) {
                $letter = $db->row("SELECT *, (
                    SELECT headers[max(n) + 1] FROM unnest(headers) WITH ORDINALITY AS h (item, n)
                    WHERE item = 'ce_source' AND n % 2 = 1) AS source FROM inbox_take('wallet')");
                if ($letter) {
                    apply($db, ['key' => null] + $letter);     // or it would be held again
                }
            });
        } catch (Throwable $error) {
            countFailure($db, $letter ?? throw $error, $error);
        }
    } while ($letter);
}

// Returns the inbox's answer: new, duplicate or hold.
function apply(Database $db, array $message): string
{
    $answer = $db->row(
        "SELECT unnest(inbox_apply_ordered('wallet', ARRAY[decode(?, 'hex')], ARRAY[?],
                                           ARRAY[decode(?, 'hex')], ARRAY[decode(?, 'hex')])) AS answer",
        hex($message['event_id']), $message['topic'], hex($message['key']), hex($message['source']),
    )['answer'];
    if ($answer === 'new') {
        credit($db, $message);
    }
    return $answer;
}

function hold(Database $db, array $message): void
{
    $db->row(
        "SELECT inbox_hold('wallet', ?, ?, ?, decode(?, 'hex'), decode(?, 'hex'), decode(?, 'hex'), ?::bytea[])",
        $message['topic'], $message['kafka_partition'], $message['kafka_offset'],
        hex($message['event_id']), hex($message['key']), hex($message['value']), $message['headers'],
    );
}

function credit(Database $db, array $message): void
{
    if (strlen($message['value'] ?? '') !== 8) {
        throw new ValueError('expected two 32-bit integers');
    }
    ['wallet' => $wallet, 'points' => $points] = unpack('Nwallet/Npoints', $message['value']);
    $db->row('UPDATE wallets SET balance = balance + ? WHERE id = ? RETURNING id', $points, $wallet)
        ?? throw new OutOfBoundsException('no such wallet');
}

function countFailure(Database $db, array $message, Throwable $error): ?float
{
    $maxAttempts = ['malformed' => 1, 'ambiguous' => 20, 'other' => 5][kind($error)] ?? throw $error;
    $text = $error::class . ': ' . addcslashes($error->getMessage(), "\0\200..\377");   // no NUL or invalid UTF-8
    $failure = $db->transaction(fn () => $db->row(
        "SELECT dead, extract(epoch FROM retry_after) AS seconds
         FROM inbox_fail('wallet', ?, ?, ?, ?, decode(?, 'hex'), decode(?, 'hex'), decode(?, 'hex'), ?::bytea[], ?)",
        $message['topic'], $message['kafka_partition'], $message['kafka_offset'], $text,
        hex($message['event_id']), hex($message['key']), hex($message['value']), $message['headers'], $maxAttempts,
    ));
    return $failure['dead'] ? null : (float) $failure['seconds'];
}
