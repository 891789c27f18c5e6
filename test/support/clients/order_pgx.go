// The README's order in one transaction, with pgx.  Usage: order_pgx KEY
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
)

func placeOrder(ctx context.Context, db *pgx.Conn, customer int, key string, body []byte) (status *int, sent []byte, err error) {
	// In the plain SQL install an untyped id is text, and pgx sends no integer as that.
	id := "$1"
	if os.Getenv("IDEM_PLAIN") != "" {
		id = "$1::bigint"
	}
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var run bool
		var attempt, order *string
		if err := tx.QueryRow(ctx, "SELECT run, attempt, resource_id::text, status, body FROM idem_try_insert("+id+", $2, idem_hash($3::bytea), 'order')",
			customer, key, body).Scan(&run, &attempt, &order, &status, &sent); err != nil || !run {
			return err
		}
		text, work := map[string]*string{"order": order}, &pgx.Batch{}
		work.Queue("INSERT INTO orders VALUES ($1, $2, convert_from($3, 'UTF8')::jsonb)", order, customer, body)
		work.Queue("SELECT outbox_emit('shop.orders', $1, 'order-placed', $2)", order, text)
		work.Queue("SELECT status, body FROM idem_complete("+id+", $2, $3, 201, $4::jsonb)", customer, key, attempt, text).QueryRow(func(row pgx.Row) error { return row.Scan(&status, &sent) })
		return tx.SendBatch(ctx, work).Close()
	})
	return
}

func main() {
	db, err := pgx.Connect(context.Background(), "")
	if err != nil {
		panic(err)
	}
	status, sent, err := placeOrder(context.Background(), db, 42, os.Args[1], []byte(`{"item": "tea"}`))
	if err != nil {
		panic(err)
	}
	fmt.Println(*status, string(sent))
}
