package main

import (
	"context"
	"encoding/json"
	"fmt"

	"shop/internal/idem"
)

func newParcels(db *idem.DB) *idem.Inbox {
	return &idem.Inbox{DB: db, Consumer: "parcels", EventType: orderPlaced, MaxAttempts: 5, Effect: packParcel}
}

func packParcel(ctx context.Context, tx *idem.Tx, message idem.Message) error {
	var event struct {
		Order string `json:"order"`
	}
	if err := json.Unmarshal(message.Value, &event); err != nil || event.Order == "" {
		return fmt.Errorf("%w: it is no JSON object with an order", idem.ErrMalformed)
	}
	return tx.Exec(ctx, "INSERT INTO parcel (order_id) VALUES ($1::text::uuid)", event.Order)
}
