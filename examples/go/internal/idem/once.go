package idem

import (
	"context"
	"errors"
	"log"
)

// Work writes the rows and events of a request, and returns its response. It calls no other service.
type Work func(ctx context.Context, tx *Tx, resourceID string) (Response, error)

// Once claims the key, does the work and stores its response, in one transaction. A retry gets that response.
func (db *DB) Once(ctx context.Context, operation string, request Request, work Work) (Response, error) {
	var claimed claim
	var response Response
	err := db.Transact(ctx, func(ctx context.Context, tx *Tx) (err error) {
		claimed, err = tx.claim(ctx, operation, request, mark{})
		if err != nil || !claimed.run {
			response = claimed.response
			return err
		}
		err = tx.guard(ctx, func() (err error) {
			response, err = work(ctx, tx, claimed.ResourceID)
			return err
		})
		if err != nil {
			return err
		}
		response, err = tx.complete(ctx, claimed.Attempt, response)
		return err
	})
	if err == nil || errors.Is(err, errNotFinal) {
		return response, nil
	}
	if errors.Is(err, errCommittedEarly) {
		db.preventRetry(claimed.Attempt)
	}
	return db.refuse(ctx, err)
}

// preventRetry is for a claim that was committed with a part of the work, which a retry would write again.
func (db *DB) preventRetry(attempt Attempt) {
	err := db.persist(context.Background(), func(ctx context.Context, tx *Tx) error {
		_, err := tx.markUnknown(ctx, attempt, "the work ran COMMIT")
		return err
	})
	if err != nil {
		log.Printf("%s: a retry may repeat its work: %s", attempt.ResourceID, Describe(err))
	}
}
