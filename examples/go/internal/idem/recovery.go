package idem

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
)

// errOtherNamespace tells of calls that were left alone, as when a staging service runs on a copy of production.
var errOtherNamespace = errors.New("there are calls of another namespace: see docs/troubleshooting.md")

// Recover finishes the calls that were left open. It logs a record that fails, and goes on with the next.
// When ctx is done, it still finishes the call that is under way.
func (c *Call[Result]) Recover(ctx context.Context) error {
	failed := 0
	var leftAlone error
	for ctx.Err() == nil {
		claimed, hasOtherNamespace, err := c.claimDue(ctx)
		if claimed.ResourceID == "" { // no record is due, or to blame
			if err != nil {
				return err
			}
			if hasOtherNamespace {
				leftAlone = errOtherNamespace
			}
			break
		}
		if err != nil {
			if err := c.postpone(ctx, claimed.Attempt, err); err != nil {
				return err
			}
		} else if claimed.run {
			err = c.resume(context.Background(), claimed.Attempt)
		}
		if err != nil {
			log.Printf("recovering %s %s: %s", c.Operation, claimed.ResourceID, Describe(err))
			failed++
		}
	}
	if failed > 0 {
		return errors.Join(fmt.Errorf("could not recover %d of the records", failed), leftAlone)
	}
	return leftAlone
}

// claimDue claims the oldest open record and marks its call, or makes it UNKNOWN.
func (c *Call[Result]) claimDue(ctx context.Context) (claimed claim, hasOtherNamespace bool, err error) {
	err = c.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		const sql = `SELECT coalesce(principal_id, ''), coalesce(idempotency_key, ''), ` + recordColumns + `,
			coalesce(run, false), other_namespace
			FROM idem_claim_calls($1::text, $2::text, $3::interval, $4::interval)`
		claimed.deadline = time.Now().Add(c.Timeout)
		row := tx.conn.QueryRow(ctx, sql, c.Operation, c.Namespace, c.Timeout, c.DedupWindow)
		if err := row.Scan(append(claimed.fields(), &claimed.run, &hasOtherNamespace)...); err != nil {
			return err
		}
		if claimed.run || claimed.ResourceID == "" {
			return nil
		}
		return tx.guard(ctx, func() error { return c.Unknown(ctx, tx, claimed.Attempt) })
	})
	return claimed, hasOtherNamespace, err
}

// postpone puts off a record whose claim was rolled back. It would be the oldest again, and so block all others.
func (c *Call[Result]) postpone(ctx context.Context, a Attempt, cause error) error {
	return c.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		return tx.Exec(ctx, "SELECT idem_postpone($1::text, $2::text, $3::text)", a.Principal, a.Key, Describe(cause))
	})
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
	type record struct {
		Attempt
		isOwn bool
	}
	var unknown []record
	err := c.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		const sql = "SELECT " + attemptColumns + ", is_own FROM idem_list_unknown($1::text, $2::text)"
		rows, err := tx.Query(ctx, sql, c.Operation, c.Namespace)
		if err != nil {
			return err
		}
		unknown, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (r record, err error) {
			err = row.Scan(append(r.fields(), &r.isOwn)...)
			return r, err
		})
		return err
	})
	if err != nil {
		return err
	}

	failed := 0
	var leftAlone error
	for _, record := range unknown {
		if ctx.Err() != nil {
			break
		}
		if !record.isOwn {
			leftAlone = errOtherNamespace
		} else if err := c.askAndSettle(ctx, record.Attempt); err != nil {
			log.Printf("reconciling %s %s: %s", c.Operation, record.ResourceID, Describe(err))
			failed++
		}
	}
	if failed > 0 {
		return errors.Join(fmt.Errorf("could not reconcile %d of the records", failed), leftAlone)
	}
	return leftAlone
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
