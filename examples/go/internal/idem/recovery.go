package idem

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
)

// Recover finishes the calls that were left open. It logs a record that fails, and goes on with the next.
// When ctx is done, it still finishes the call that is under way.
func (c *Call[Result]) Recover(ctx context.Context) error {
	failed, leftStale := 0, 0
	for ctx.Err() == nil {
		claimed, err := c.claimStale(ctx, leftStale)
		if errors.Is(err, pgx.ErrNoRows) && claimed.ResourceID == "" {
			break
		}
		switch {
		case err != nil && claimed.ResourceID == "": // no record is to blame
			return err
		case err != nil:
			leftStale++
		case claimed.run:
			err = c.resume(context.Background(), claimed.Attempt)
		}
		if err != nil {
			log.Printf("recovering %s %s: %s", c.Operation, claimed.ResourceID, Describe(err))
			failed++
		}
	}
	if failed > 0 {
		return fmt.Errorf("could not recover %d of the records", failed)
	}
	return nil
}

// claimStale claims the oldest open record after the first skip, and marks its call.
//
// A record whose claim was rolled back is the oldest again, so it would block all others. skip is the number of records
// that have failed like this in the current run. idem_claim_stale locks the oldest records and skips locked ones. So a
// transaction on a second connection claims that many, holds their locks while the first connection claims the next
// record, and is then rolled back.
func (c *Call[Result]) claimStale(ctx context.Context, skip int) (claimed claim, err error) {
	if skip > 0 {
		locks, err := c.DB.pool.Begin(ctx)
		if err != nil {
			return claimed, err
		}
		defer func() {
			if err := locks.Rollback(ctx); err != nil {
				log.Printf("releasing the skipped records: %s", Describe(err))
			}
		}()
		if _, err := locks.Exec(ctx, "SELECT FROM idem_claim_stale($1::text, $2::integer)", c.Operation, skip); err != nil {
			return claimed, err
		}
	}

	err = c.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		const sql = "SELECT " + attemptColumns + ", run FROM idem_claim_stale($1::text)"
		claimed.deadline = time.Now().Add(c.Timeout)
		if err := tx.conn.QueryRow(ctx, sql, c.Operation).Scan(append(claimed.fields(), &claimed.run)...); err != nil {
			return err
		}
		if !claimed.run {
			return tx.guard(ctx, func() error { return c.Unknown(ctx, tx, claimed.Attempt) })
		}
		// It raises ID002 just before the window ends. A later run then makes the record UNKNOWN.
		return tx.Exec(ctx, "SELECT idem_before_call($1::text, $2::text, $3::bigint, $4::interval, $5::interval)",
			claimed.Principal, claimed.Key, claimed.number, c.Timeout, c.DedupWindow)
	})
	return claimed, err
}

// resume repeats a call, and stores what has come of it.
func (c *Call[Result]) resume(ctx context.Context, a Attempt) error {
	result, noAnswer := c.send(ctx, a)
	if noAnswer == nil {
		_, err := c.settle(ctx, a, result)
		return err
	}
	log.Printf("%s %s: %s", c.Operation, a.ResourceID, Describe(noAnswer))
	return c.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		return tx.Exec(ctx, "SELECT idem_defer($1::text, $2::text, $3::bigint, $4::text, $5::interval)",
			a.Principal, a.Key, a.number, Describe(noAnswer), backoff)
	})
}

// Reconcile asks the provider about each UNKNOWN record, and settles those for which it has a definite answer.
func (c *Call[Result]) Reconcile(ctx context.Context) error {
	var unknown []Attempt
	err := c.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		rows, err := tx.Query(ctx, "SELECT "+attemptColumns+" FROM idem_list_unknown($1::text)", c.Operation)
		if err != nil {
			return err
		}
		unknown, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (a Attempt, err error) {
			err = row.Scan(a.fields()...)
			return a, err
		})
		return err
	})
	if err != nil {
		return err
	}

	failed := 0
	for _, attempt := range unknown {
		if ctx.Err() != nil {
			break
		}
		if err := c.askAndSettle(ctx, attempt); err != nil {
			log.Printf("reconciling %s %s: %s", c.Operation, attempt.ResourceID, Describe(err))
			failed++
		}
	}
	if failed > 0 {
		return fmt.Errorf("could not reconcile %d of the records", failed)
	}
	return nil
}

func (c *Call[Result]) askAndSettle(ctx context.Context, a Attempt) error {
	asking, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()

	result, err := c.Ask(asking, a)
	if err != nil || result == nil {
		return err
	}
	if _, err := c.settle(ctx, a, *result); !isSuperseded(err) {
		return err
	}
	return nil // somebody else has settled it
}
