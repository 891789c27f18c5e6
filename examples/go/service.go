package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"shop/internal/idem"
)

const maxBodyBytes = 1 << 20

// serve runs the routes and the recovery of payments until ctx is done, and then waits for the running requests.
func serve(ctx context.Context, address string, db *idem.DB, payments payments) error {
	routes := http.NewServeMux()
	routes.Handle("/orders", route{db, orders{db}.place})
	routes.Handle("/payments", route{db, payments.pay})
	server := &http.Server{Addr: address, Handler: routes, ReadTimeout: 30 * time.Second}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return payments.recoverForever(ctx) })
	group.Go(func() error {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
	group.Go(func() error {
		<-ctx.Done()
		return server.Shutdown(context.Background())
	})
	return group.Wait()
}

// A route takes a POST of a customer who has signed in.
type route struct {
	db     *idem.DB
	handle func(context.Context, idem.Request) (idem.Response, error)
}

func (route route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response, err := route.respond(w, r)
	if err != nil {
		response = idem.Failure(err)
	}
	response.Send(w)
}

func (route route) respond(w http.ResponseWriter, r *http.Request) (idem.Response, error) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return idem.Problem(http.StatusMethodNotAllowed, "method_not_allowed", "Send a POST."), nil
	}
	customer, err := route.signIn(r)
	if errors.Is(err, pgx.ErrNoRows) {
		w.Header().Set("WWW-Authenticate", "Bearer")
		return idem.Problem(http.StatusUnauthorized, "credentials_missing", "Send a valid bearer token."), nil
	}
	if err != nil {
		return idem.Response{}, err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodyBytes))
	if err != nil {
		return idem.Problem(http.StatusBadRequest, "request_malformed", "The body is too large or incomplete."), nil
	}
	key := r.Header.Get("Idempotency-Key")
	return route.handle(r.Context(), idem.Request{Principal: customer, Key: key, Path: r.URL.RequestURI(), Body: body})
}

// signIn stands in for your own authentication. It returns the customer's id, or pgx.ErrNoRows.
func (route route) signIn(r *http.Request) (customer string, err error) {
	token := strings.ToValidUTF8(strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "), "?")
	err = route.db.Transact(r.Context(), func(ctx context.Context, tx *idem.Tx) error {
		rows, err := tx.Query(ctx, "SELECT customer_id::text FROM customer WHERE token = $1", token)
		if err != nil {
			return err
		}
		customer, err = pgx.CollectOneRow(rows, pgx.RowTo[string])
		return err
	})
	return customer, err
}
