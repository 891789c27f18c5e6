package idem

import (
	"context"
	"errors"
	"testing"
)

func TestTheContextOfACallbackBeginsNoSecondTransaction(t *testing.T) {
	ctx := context.WithValue(t.Context(), inTransaction{}, true)
	err := new(DB).Transact(ctx, func(context.Context, *Tx) error { return nil })
	if !errors.Is(err, errNested) || classify(err) != deployment {
		t.Errorf("got %v, a fault of the kind %s", err, classify(err))
	}
}
