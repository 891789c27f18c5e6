package idem

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log"
	"time"
)

// How long a call without an answer waits before it is tried again.
const backoff = 5 * time.Second

// Call is a kind of external call, which is made between two transactions.
type Call[Result any] struct {
	DB        *DB
	Operation string
	Namespace string        // the service and its environment, from which the call key is derived
	Timeout   time.Duration // the call is sent within this time, or not at all

	// DedupWindow is how long a call without an answer may be repeated. It must be shorter than the
	// provider's memory of keys, and zero for a provider that has none.
	DedupWindow time.Duration

	// Prepare writes the pending row, in the first attempt only.
	Prepare func(context.Context, *Tx, Attempt) error
	// Send calls the provider with the attempt's CallKey and Context. It returns an error unless the answer is definite.
	Send func(context.Context, Attempt) (Result, error)
	// Ask asks the provider what became of a call. It returns nil if the provider doesn't say.
	Ask func(context.Context, Attempt) (*Result, error)
	// Respond builds the response to store.
	Respond func(Attempt, Result) Response
	// Settle writes the result to the row, and emits its event.
	Settle func(context.Context, *Tx, Attempt, Result) error
	// Unknown marks the row of a call that got no answer and may not be repeated.
	Unknown func(context.Context, *Tx, Attempt) error
}

// CallID is the id to put into the call's events. Unlike ResourceID, it is the same in the retry of a call that a
// failover has lost, so consumers can skip the second event. It does not reveal the CallKey.
func (a *Attempt) CallID() string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(a.CallKey)))
}

// Run makes the call for a request, or returns the response of an earlier one. The parameters are stored
// as a JSON object, so that each attempt sends the same.
//
// It takes no context, because a client that hangs up must not keep the provider's answer from being stored.
func (c *Call[Result]) Run(request Request, parameters any) (Response, error) {
	ctx := context.Background()
	stored, err := json.Marshal(parameters)
	if err != nil {
		return Response{}, err
	}
	var claimed claim
	claimKey := func(ctx context.Context, tx *Tx) (err error) {
		claimed, err = c.claim(ctx, tx, request, stored)
		return err
	}

	if err := c.DB.Transact(ctx, claimKey); err != nil {
		return c.DB.refuse(ctx, err)
	}
	if !claimed.run {
		return claimed.response, nil
	}
	result, noAnswer := c.send(ctx, claimed.Attempt)
	finish := func() (Response, error) {
		if noAnswer != nil {
			return c.leaveOpen(ctx, claimed.Attempt, noAnswer)
		}
		return c.settle(ctx, claimed.Attempt, result)
	}
	if response, err := finish(); !isSuperseded(err) {
		return response, err
	}

	// Another attempt took over, or a failover lost the record. The answer still holds: claim again, but don't call again.
	if err := c.DB.persist(ctx, claimKey); err != nil {
		return Response{}, fmt.Errorf("the answer to call %s may be lost: %w", claimed.CallKey, err)
	}
	if !claimed.run {
		return claimed.response, nil
	}
	response, err := finish()
	if isSuperseded(err) {
		return Response{}, fmt.Errorf("%w: %s", errUnavailable, Describe(err))
	}
	return response, err
}

// claim is the first transaction.
func (c *Call[Result]) claim(ctx context.Context, tx *Tx, request Request, parameters json.RawMessage) (claim, error) {
	deadline := time.Now().Add(c.Timeout) // taken before the claim, so it is never after call_deadline
	claimed, err := tx.claim(ctx, c.Operation, request, mark{&c.Namespace, &c.Timeout, &c.DedupWindow, parameters})
	claimed.deadline = deadline
	switch {
	case err != nil:
		return claimed, err
	case claimed.outcome == "STARTED":
		return claimed, tx.guard(ctx, func() error { return c.Prepare(ctx, tx, claimed.Attempt) })
	case claimed.outcome == "UNKNOWN" && claimed.changed:
		return claimed, tx.guard(ctx, func() error { return c.Unknown(ctx, tx, claimed.Attempt) })
	default:
		return claimed, nil
	}
}

// send is the only way to the provider. It holds no connection while that works.
func (c *Call[Result]) send(ctx context.Context, a Attempt) (none Result, err error) {
	ctx, cancel := context.WithDeadline(ctx, a.deadline)
	defer cancel()

	err = c.DB.Transact(ctx, func(ctx context.Context, tx *Tx) error {
		return tx.Exec(ctx, "SELECT FROM idem_confirm($1::text, $2::text, $3::bigint)", a.Principal, a.Key, a.number)
	})
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return none, fmt.Errorf("not sent: %w", err)
	}
	return c.Send(ctx, a)
}

// settle is the second transaction after a definite answer.
func (c *Call[Result]) settle(ctx context.Context, a Attempt, result Result) (Response, error) {
	var response Response
	err := c.DB.persist(ctx, func(ctx context.Context, tx *Tx) (err error) {
		// This comes first, since it fails if another attempt has taken over.
		if response, err = tx.complete(ctx, a, c.Respond(a, result)); err != nil {
			return err
		}
		return tx.guard(ctx, func() error { return c.Settle(ctx, tx, a, result) })
	})
	if err != nil {
		return Response{}, fmt.Errorf("storing the answer to call %s: %w", a.CallKey, err)
	}
	return response, nil
}

// leaveOpen is the second transaction without a definite answer.
func (c *Call[Result]) leaveOpen(ctx context.Context, a Attempt, cause error) (Response, error) {
	log.Printf("%s %s: %s", c.Operation, a.ResourceID, Describe(cause))
	var response Response
	err := c.DB.persist(ctx, func(ctx context.Context, tx *Tx) (err error) {
		if c.DedupWindow > 0 {
			response, err = tx.response(ctx, "idem_yield($1::text, $2::text, $3::bigint, $4::interval)",
				a.Principal, a.Key, a.number, backoff)
			return err
		}
		if response, err = tx.markUnknown(ctx, a, Describe(cause)); err != nil {
			return err
		}
		return tx.guard(ctx, func() error { return c.Unknown(ctx, tx, a) })
	})
	return response, err
}
