package main

import (
	"context"
	"fmt"
	"net/http"

	"shop/internal/idem"
)

const (
	ordersTopic = "shop.orders"
	orderPlaced = "order-placed"
)

type orders struct {
	db *idem.DB
}

// place writes the order, its event and the response in one transaction.
func (o orders) place(ctx context.Context, request idem.Request) (idem.Response, error) {
	return o.db.Once(ctx, "order", request, func(ctx context.Context, tx *idem.Tx, order string) (idem.Response, error) {
		err := tx.Exec(ctx, "INSERT INTO orders (order_id, customer_id, details) VALUES ($1, $2, $3)",
			order, request.Principal, request.Body)
		if err != nil {
			return idem.Response{}, err
		}
		err = tx.Exec(ctx, "SELECT outbox_emit($1::text, $2::text, $3::text, $4::jsonb)",
			ordersTopic, order, orderPlaced, map[string]string{"order": order})
		if err != nil {
			return idem.Response{}, err
		}
		return idem.JSON(http.StatusCreated, fmt.Sprintf(`{"order": %q}`, order)), nil
	})
}
