package idem

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// How often a message is tried if the environment may be to blame.
const doubtfulAttempts = 20

const copyWarning = "%s reads no events: this database is a copy (%s), and would take them from the original's " +
	"consumer group. If it has replaced the original, follow docs/recovery.md, or call idem_resume() if nothing was " +
	`lost. For tests, see "Make a copy for tests" in docs/backups.md.`

const remedies = "add an effect for it and requeue this letter, or list it in IgnoredTypes and discard the letter"

const requeuedWarning = "%s stays requeued, because this inbox has no effect for the type %.200q: unless a newer " +
	"version or another inbox of this name takes it, " + remedies +
	` with inbox_discard, as in "Add a type" in docs/changing-consumers.md`

// errForeignLetter rolls back the taking of a letter, since a commit would settle it as applied.
var errForeignLetter = errors.New("the letter is for a newer version, or for another inbox of this name")

// Message is a Kafka record as it was received, or a requeued dead letter.
type Message struct {
	Topic     string
	Partition int
	Offset    int64
	EventID   []byte // the header ce_id, or nil
	Key       []byte
	Value     []byte
	Headers   [][]byte // names and values in turn
}

// Header returns the value of a header, or nil. If the name is repeated, the last counts, as in the packages.
func (m Message) Header(name string) []byte {
	for i := len(m.Headers) - 2; i >= 0; i -= 2 {
		if string(m.Headers[i]) == name {
			return m.Headers[i+1]
		}
	}
	return nil
}

// String is the position of the message, which is safe to log.
func (m Message) String() string {
	return fmt.Sprintf("%s/%d at %d", m.Topic, m.Partition, m.Offset)
}

// Inbox applies each event once, and in the order of its key: behind a dead letter, it is held until that is settled.
type Inbox struct {
	DB           *DB
	Consumer     string
	EventType    string          // if it is set, an event of another type becomes a dead letter
	IgnoredTypes map[string]bool // the types that are skipped instead
	MaxAttempts  int             // after which a failing message becomes a dead letter
	Effect       func(context.Context, *Tx, Message) error

	leftRequeued [][]byte // the ids of the letters that HandleRequeued passes over
}

// WaitWhileCopy returns nil once the consumer may join its group. In a copy of the database, such as a restored backup,
// it would take the original's events. It outlasts an outage of the database.
func (in *Inbox) WaitWhileCopy(ctx context.Context) error {
	logged := ""
	for {
		var reason string
		err := in.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
			return tx.conn.QueryRow(ctx, "SELECT coalesce(inbox_copy_reason(), '')").Scan(&reason)
		})
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil && !MayRetry(err):
			return err
		case err != nil:
			log.Printf("asking whether the database is a copy: %s; trying again", Describe(err))
		case reason == "":
			return nil
		case reason != logged:
			log.Printf(copyWarning, in.Consumer, reason)
			logged = reason
		}
		if err := Sleep(ctx, 2*time.Second); err != nil {
			return err
		}
	}
}

// Handle returns nil when the offset of the message may be committed: it is applied, skipped, held or a dead letter.
// It outlasts an outage of the database. After an error, the consumer has to stop.
func (in *Inbox) Handle(ctx context.Context, m Message) error {
	if in.ignores(m) {
		return nil
	}
	for {
		err := in.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error { return in.apply(ctx, tx, m, m.Key) })
		if err == nil {
			return nil
		}
		dead, pause, err := in.fail(ctx, m, err)
		if err != nil || dead {
			return err
		}
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// HandleRequeued applies the requeued letters that are due. One whose type has no effect stays requeued, even if that
// type is ignored. Call it from one goroutine. After an error, the consumer has to stop.
func (in *Inbox) HandleRequeued(ctx context.Context) error {
	const take = `
		SELECT topic, kafka_partition, kafka_offset, event_id, key, value, headers
		FROM inbox_take_from($1::text, NULL, $2::bytea[])`

	for {
		var m Message
		taken := false
		err := in.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
			err := tx.conn.QueryRow(ctx, take, in.Consumer, in.leftRequeued).
				Scan(&m.Topic, &m.Partition, &m.Offset, &m.EventID, &m.Key, &m.Value, &m.Headers)
			if errors.Is(err, pgx.ErrNoRows) {
				return nil
			}
			if err != nil {
				return err
			}
			taken = true
			if len(m.Header("ce_type")) > 0 && in.lacksEffect(m) {
				return errForeignLetter
			}
			return in.apply(ctx, tx, m, nil)
		})
		switch {
		case err == nil && !taken:
			return nil
		case err == nil:
			continue
		case errors.Is(err, errForeignLetter):
			log.Printf(requeuedWarning, m, m.Header("ce_type"))
			in.leftRequeued = append(in.leftRequeued, m.EventID)
			continue
		case classify(err) == transient, !taken && MayRetry(err):
			log.Printf("requeued dead letters: %s; trying again later", Describe(err))
			return nil
		case !taken:
			return err
		}
		// inbox_take_from skips the letter during its backoff.
		if _, _, err := in.fail(ctx, m, err); err != nil {
			return err
		}
	}
}

func (in *Inbox) lacksEffect(m Message) bool {
	return in.EventType != "" && string(m.Header("ce_type")) != in.EventType
}

func (in *Inbox) ignores(m Message) bool {
	return in.IgnoredTypes[string(m.Header("ce_type"))]
}

// apply runs the effect of a new event, or holds the message if a dead letter has that key.
// The key is nil for a requeued letter, whose turn has come.
func (in *Inbox) apply(ctx context.Context, tx *Tx, m Message, key []byte) error {
	const record = `
		SELECT (inbox_apply_ordered(
			$1::text, ARRAY[$2::bytea], ARRAY[$3::text], ARRAY[$4::bytea], ARRAY[$5::bytea]))[1]`
	const hold = `
		SELECT inbox_hold($1::text, $2::text, $3::integer, $4::bigint, $5::bytea, $6::bytea, $7::bytea, $8::bytea[])`

	var outcome string
	err := tx.conn.QueryRow(ctx, record, in.Consumer, m.EventID, m.Topic, key, m.Header("ce_source")).Scan(&outcome)
	switch {
	case err != nil || outcome == "duplicate":
		return err
	case outcome == "hold":
		return tx.Exec(ctx, hold, in.Consumer, m.Topic, m.Partition, m.Offset, m.EventID, m.Key, m.Value, m.Headers)
	case in.lacksEffect(m):
		return fmt.Errorf("%w: no effect for the type %.200q: %s", ErrMalformed, m.Header("ce_type"), remedies)
	default:
		return tx.guard(ctx, func() error { return in.Effect(ctx, tx, m) })
	}
}

// fail deals with an attempt that was rolled back. It tells whether the message has become a dead letter,
// or else how long to wait. It returns an error if the consumer has to stop.
func (in *Inbox) fail(ctx context.Context, m Message, cause error) (dead bool, pause time.Duration, err error) {
	if errors.Is(cause, errCommittedEarly) {
		// The event counts as applied, so only a dead letter can show that a part of its effect may be missing.
		if _, _, err := in.count(ctx, m, cause, 1); err != nil {
			log.Printf("%s got no dead letter, so check its rows: %s", m, Describe(err))
		}
	}
	if ctx.Err() != nil {
		return false, 0, ctx.Err()
	}
	log.Printf("%s: %s", m, Describe(cause))

	maxAttempts := in.MaxAttempts
	switch classify(cause) {
	case deployment:
		return false, 0, cause
	case transient:
		return false, shortPause(), nil
	case doubtful:
		maxAttempts = doubtfulAttempts
	case malformed:
		maxAttempts = 1
	}
	dead, pause, err = in.count(ctx, m, cause, maxAttempts)
	if err != nil && MayRetry(err) {
		log.Printf("%s: the attempt was not counted: %s", m, Describe(err))
		return false, shortPause(), nil
	}
	if err == nil && dead {
		log.Printf("%s is a dead letter", m)
	}
	return dead, pause, err
}

func (in *Inbox) count(ctx context.Context, m Message, cause error, maxAttempts int) (dead bool, pause time.Duration, err error) {
	const sql = `
		SELECT dead, coalesce(retry_after, '0 s')
		FROM inbox_fail($1::text, $2::text, $3::integer, $4::bigint, $5::text, event_id => $6::bytea,
			key => $7::bytea, value => $8::bytea, headers => $9::bytea[], max_attempts => $10::integer)`

	class := serverError(cause).Code // idem.open_letters shows it as the cause
	if class == "" {
		class = string(classify(cause))
	}
	// The error may quote bytes of the message that are no valid text.
	reason := class + ": " + strings.ToValidUTF8(strings.ReplaceAll(cause.Error(), "\x00", "?"), "?")
	err = in.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		return tx.conn.QueryRow(ctx, sql, in.Consumer, m.Topic, m.Partition, m.Offset, reason,
			m.EventID, m.Key, m.Value, m.Headers, maxAttempts).Scan(&dead, &pause)
	})
	return dead, pause, err
}
