package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"regexp"
	"time"

	"shop/internal/idem"
)

const recoveryInterval = 5 * time.Second

var (
	currencyCode = regexp.MustCompile(`^[A-Z]{3}$`)
	paymentToken = regexp.MustCompile(`^\w{1,255}$`)
)

type payments struct {
	call *idem.Call[verdict]
}

func newPayments(db *idem.DB, bank bank, namespace string) payments {
	return payments{&idem.Call[verdict]{
		DB:        db,
		Operation: "payment",
		Namespace: namespace,
		Timeout:   10 * time.Second,
		// The bank remembers keys for longer, but a customer who has left must not be charged hours later.
		DedupWindow: 5 * time.Minute,
		Prepare:     insertPayment,
		Send:        bank.capture,
		Ask:         bank.status,
		Respond:     paymentResponse,
		Settle:      settlePayment,
		Unknown:     markPaymentUnknown,
	}}
}

func (p payments) pay(_ context.Context, request idem.Request) (idem.Response, error) {
	var c charge
	err := json.Unmarshal(request.Body, &c)
	if err != nil || c.AmountCents <= 0 || !currencyCode.MatchString(c.Currency) || !paymentToken.MatchString(c.Token) {
		return idem.Problem(http.StatusBadRequest, "request_malformed",
			"Send a positive amount_cents, a currency and a payment_method_token."), nil
	}
	return p.call.Run(request, c)
}

// recoverForever finishes the payments that a crash or a silent bank has left open, and once a minute
// asks the bank about the UNKNOWN ones. Each instance of the service may run it.
func (p payments) recoverForever(ctx context.Context) error {
	var lastAsked time.Time
	for {
		if err := p.call.Recover(ctx); err != nil {
			log.Printf("recovery: %s", idem.Describe(err))
		}
		if time.Since(lastAsked) >= time.Minute {
			lastAsked = time.Now()
			if err := p.call.Reconcile(ctx); err != nil {
				log.Printf("reconciliation: %s", idem.Describe(err))
			}
		}
		if err := idem.Sleep(ctx, recoveryInterval); err != nil {
			return err
		}
	}
}

func insertPayment(ctx context.Context, tx *idem.Tx, attempt idem.Attempt) error {
	var c charge
	if err := json.Unmarshal(attempt.Context, &c); err != nil {
		return err
	}
	return tx.Exec(ctx, "INSERT INTO payment (payment_id, customer_id, amount_cents, currency) VALUES ($1, $2, $3, $4)",
		attempt.ResourceID, attempt.Principal, c.AmountCents, c.Currency)
}

func paymentState(v verdict) string {
	if v.Status == approved {
		return "AUTHORIZED"
	}
	return "DECLINED"
}

func paymentResponse(attempt idem.Attempt, v verdict) idem.Response {
	status := http.StatusPaymentRequired
	if v.Status == approved {
		status = http.StatusCreated
	}
	return idem.JSON(status, fmt.Sprintf(`{"payment": %q, "state": %q}`, attempt.ResourceID, paymentState(v)))
}

func settlePayment(ctx context.Context, tx *idem.Tx, attempt idem.Attempt, v verdict) error {
	err := tx.Exec(ctx, "UPDATE payment SET state = $2, acquirer_ref = nullif($3, '') WHERE payment_id = $1",
		attempt.ResourceID, paymentState(v), v.Ref)
	if err != nil || v.Status != approved {
		return err
	}
	return tx.Exec(ctx, "SELECT outbox_emit('shop.payments', $1::text, 'payment-authorized', $2::jsonb)",
		attempt.ResourceID, map[string]string{"payment": attempt.ResourceID, "call_id": attempt.CallID()})
}

func markPaymentUnknown(ctx context.Context, tx *idem.Tx, attempt idem.Attempt) error {
	return tx.Exec(ctx, "UPDATE payment SET state = 'UNKNOWN' WHERE payment_id = $1 AND state = 'PENDING'",
		attempt.ResourceID)
}
