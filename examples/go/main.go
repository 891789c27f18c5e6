// Shop takes each order and payment once, and packs one parcel for each order.
//
//	shop serve              the HTTP service, with the recovery of payments
//	shop consume BROKERS    the consumer
//
// The PG* variables name the database, PORT is the port of the service, and BANK_URL the address of the bank.
// The service needs IDEM_NAMESPACE, which names it and its environment.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"shop/internal/idem"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(idem.Describe(err))
	}
}

func run(ctx context.Context, args []string) error {
	db, err := idem.Open(ctx, "")
	if err != nil {
		return err
	}
	defer db.Close()

	switch {
	case len(args) == 1 && args[0] == "serve":
		namespace := os.Getenv("IDEM_NAMESPACE")
		if namespace == "" {
			return errors.New("set IDEM_NAMESPACE to a name for this service and environment, such as shop/live")
		}
		bank := bank{url: setting("BANK_URL", "http://127.0.0.1:8001")}
		return serve(ctx, "127.0.0.1:"+setting("PORT", "8080"), db, newPayments(db, bank, namespace))
	case len(args) == 2 && args[0] == "consume":
		return consume(ctx, strings.Split(args[1], ","), ordersTopic, newParcels(db))
	default:
		return errors.New("usage: shop serve | shop consume BROKERS")
	}
}

func setting(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}
