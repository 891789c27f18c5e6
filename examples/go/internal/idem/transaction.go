// Package idem runs the transactions around idem's SQL functions, as "Using idem from SQL"
// (docs/other-languages.md) describes them. It knows nothing of the shop.
package idem

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// After this time a transaction is given up, since a proxy can keep a connection open when its server is gone.
const transactionTimeout = 30 * time.Second

// DB is a database that has idem.
type DB struct {
	// It is private, since what a callback sent through it would commit by itself.
	pool *pgxpool.Pool

	// The connections whose COMMIT has stopped waiting for the standby.
	unreplicated sync.Map
}

// Open makes a pool, which connects when it is first used. The PG* variables supply what conninfo leaves out.
func Open(ctx context.Context, conninfo string) (*DB, error) {
	config, err := pgxpool.ParseConfig(conninfo)
	if err != nil {
		return nil, err
	}
	if config.ConnConfig.ConnectTimeout == 0 {
		config.ConnConfig.ConnectTimeout = 10 * time.Second
	}
	db := &DB{}
	config.ConnConfig.OnNotice = func(conn *pgconn.PgConn, notice *pgconn.Notice) {
		if notice.Routine == "SyncRepWaitForLSN" {
			db.unreplicated.Store(conn, true)
		}
	}
	db.pool, err = pgxpool.NewWithConfig(ctx, config)
	return db, err
}

// Close waits for the open transactions, and closes the pool.
func (db *DB) Close() {
	db.pool.Close()
}

// Tx is the transaction that a callback writes in. It is committed for the callback, and rolled back
// if that returns an error.
type Tx struct {
	conn *pgx.Conn
	xid  string // set once a callback has begun
}

// Exec runs a statement.
func (tx *Tx) Exec(ctx context.Context, sql string, args ...any) error {
	rows, err := tx.Query(ctx, sql, args...)
	if err != nil {
		return err
	}
	rows.Close()
	return rows.Err()
}

// Query runs a statement that returns rows.
func (tx *Tx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if tx.conn.PgConn().TxStatus() == 'I' {
		return nil, errEnded // the statement would commit by itself
	}
	return tx.conn.Query(ctx, sql, args...)
}

// guard runs a callback, and fails if that has ended the transaction or hidden a database error.
func (tx *Tx) guard(ctx context.Context, callback func() error) error {
	const currentXid = "SELECT pg_current_xact_id()::text"

	if err := tx.conn.QueryRow(ctx, currentXid).Scan(&tx.xid); err != nil {
		return err
	}
	if err := callback(); err != nil {
		return err
	}
	var xid string
	if err := tx.conn.QueryRow(ctx, currentXid).Scan(&xid); err != nil {
		return err
	}
	if xid != tx.xid {
		return errEnded
	}
	return nil
}

// inTransaction is the key that marks the context of a transaction's body.
type inTransaction struct{}

// Transact runs body in a transaction. It returns nil only if that has committed, also on the standby.
// It refuses the context of a callback, whose retry would repeat the second transaction.
func (db *DB) Transact(ctx context.Context, body func(context.Context, *Tx) error) error {
	if ctx.Value(inTransaction{}) != nil {
		return errNested
	}
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, inTransaction{}, true), transactionTimeout)
	defer cancel()

	pooled, err := db.pool.Acquire(ctx)
	if err != nil {
		return loginError(err)
	}
	defer pooled.Release()

	err = db.transactOn(ctx, pooled.Conn(), body)
	if err != nil && MayRetry(err) {
		// Its prepared statements may be stale, or its server may have become a standby.
		if err := pooled.Conn().Close(ctx); err != nil {
			log.Printf("closing a connection: %v", err)
		}
	}
	return err
}

func (db *DB) transactOn(ctx context.Context, conn *pgx.Conn, body func(context.Context, *Tx) error) error {
	// The setting lets the warning of a COMMIT through, whatever the role's default is.
	begun, err := conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: "BEGIN; SET LOCAL client_min_messages = warning"})
	if refusalText.MatchString(serverError(err).Message) {
		return loginError(err) // a pooler may log in to the server only now
	}
	if err != nil {
		return connectionError(err)
	}
	tx := &Tx{conn: conn}
	if err := body(ctx, tx); err != nil {
		return tx.rollBack(ctx, begun, err)
	}

	err = begun.Commit(ctx)
	if _, warned := db.unreplicated.LoadAndDelete(conn.PgConn()); warned {
		return fmt.Errorf("%w: the standby may lack this commit", errUnavailable)
	}
	if err != nil && conn.IsClosed() {
		return connectionError(err)
	}
	return err
}

// rollBack ends a transaction that has failed with cause, and returns the error to report.
func (tx *Tx) rollBack(ctx context.Context, begun pgx.Tx, cause error) error {
	if err := begun.Rollback(ctx); err != nil {
		if tx.xid != "" && classify(cause) != transient {
			return fmt.Errorf("%w: %s", errSessionLost, Describe(cause))
		}
		return connectionError(cause)
	}
	if tx.xid == "" {
		return cause
	}
	var committed bool
	err := tx.conn.QueryRow(ctx, "SELECT pg_xact_status($1::text::xid8) = 'committed'", tx.xid).Scan(&committed)
	if err != nil {
		log.Printf("asking whether a callback has committed: %s", Describe(err))
	}
	if committed {
		return errCommittedEarly
	}
	return cause
}

// persist is Transact for what only this process knows, such as a provider's answer. It keeps trying for a minute.
func (db *DB) persist(ctx context.Context, body func(context.Context, *Tx) error) error {
	giveUp := time.Now().Add(time.Minute)
	for {
		err := db.Transact(ctx, body)
		var pause time.Duration
		switch {
		case err == nil || time.Now().After(giveUp):
			return err
		case MayRetry(err):
			pause = shortPause()
		case maySoonBeRepaired(err):
			pause = 5 * time.Second // a proxy may block a client whose logins fail more often
		default:
			return err
		}
		log.Printf("%s; trying again", Describe(err))
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// shortPause is random, so that two transactions that have collided don't meet again.
func shortPause() time.Duration {
	return 100*time.Millisecond + rand.N(400*time.Millisecond)
}

// Sleep waits for a duration, or until ctx is done.
func Sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
