// The conformance service (../README.md) around the transactions of examples/go.
// test/long/examples/go_example.pl builds it inside a copy of that module.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"shop/internal/idem"
)

var errRollBack = errors.New("the outer transaction is rolled back")

var statuses = map[string]int{
	"approved": http.StatusCreated,
	"declined": http.StatusPaymentRequired,
	"busy":     http.StatusTooManyRequests,
}

// An id is text or a number in JSON.
type id string

func (i *id) UnmarshalJSON(raw []byte) error {
	if raw[0] >= '0' && raw[0] <= '9' {
		*i = id(raw)
		return nil
	}
	return json.Unmarshal(raw, (*string)(i))
}

// An order is what the runner posts to any route.
type order struct {
	Principal, Key     id
	Body, Topic, Value string
	Path, Cookie       string
	Outer              bool
	Timeout            float64
	DedupWindow        float64 `json:"dedup_window"`
	Partition          int
	Offset             int64
	EventID            *string  `json:"event_id"`
	EventType          string   `json:"event_type"`
	IgnoredTypes       []string `json:"ignored_types"`
	Headers            []string
	MaxAttempts        int `json:"max_attempts"`
}

func (o order) request() idem.Request {
	return idem.Request{Principal: string(o.Principal), Key: string(o.Key), Path: o.Path, Body: []byte(o.Body)}
}

func (o order) message() idem.Message {
	message := idem.Message{Topic: o.Topic, Partition: o.Partition, Offset: o.Offset, Key: []byte(o.Key), Value: []byte(o.Value)}
	if o.EventID != nil {
		message.EventID = []byte(*o.EventID)
	}
	for _, text := range o.Headers {
		message.Headers = append(message.Headers, []byte(text))
	}
	return message
}

type service struct {
	db *idem.DB
}

func main() {
	db, err := idem.Open(context.Background(), "pool_max_conns="+os.Getenv("POOL_SIZE"))
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), service{db}))
}

func (s service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response, err := s.respond(r)
	if err != nil {
		response = idem.Failure(err)
	}
	response.Send(w)
}

func (s service) respond(r *http.Request) (idem.Response, error) {
	var o order
	if err := json.NewDecoder(r.Body).Decode(&o); err != nil {
		return idem.Response{}, err
	}
	if !o.Outer {
		return s.route(r.Context(), r.URL.Path, o)
	}

	var response idem.Response
	err := s.db.Transact(r.Context(), func(ctx context.Context, _ *idem.Tx) (err error) {
		if response, err = s.route(ctx, r.URL.Path, o); err != nil {
			return err
		}
		return errRollBack
	})
	if errors.Is(err, errRollBack) {
		return response, nil
	}
	return response, err
}

func (s service) route(ctx context.Context, path string, o order) (idem.Response, error) {
	switch strings.TrimPrefix(path, "/") {
	case "once":
		return s.once(ctx, o)
	case "call":
		return s.call(o).Run(o.request(), struct{}{})
	case "recover":
		return outcome(s.call(o).Recover(ctx))
	case "reconcile":
		return outcome(s.call(o).Reconcile(ctx))
	case "message":
		return outcome(s.inbox(o).Handle(ctx, o.message()))
	case "requeued":
		return outcome(s.inbox(o).HandleRequeued(ctx))
	default:
		return idem.Response{Status: http.StatusNotFound}, nil
	}
}

// outcome answers for the routes that know only 200 and 500.
func outcome(err error) (idem.Response, error) {
	if err != nil {
		log.Print(err)
		return idem.Response{Status: http.StatusInternalServerError}, nil
	}
	return idem.Response{Status: http.StatusOK}, nil
}

func (o order) response(status int, ref string) idem.Response {
	response := idem.JSON(status, fmt.Sprintf(`{"ref": %q}`, ref))
	if o.Cookie != "" {
		response.Headers = append(response.Headers, []string{"Set-Cookie", o.Cookie})
	}
	return response
}

func (s service) once(ctx context.Context, o order) (idem.Response, error) {
	return s.db.Once(ctx, "order", o.request(), func(ctx context.Context, tx *idem.Tx, ref string) (idem.Response, error) {
		script, err := callback(ctx, tx, "work", ref, string(o.Key))
		switch {
		case err != nil:
			return idem.Response{}, err
		case script.Do == "respond":
			return o.response(script.Status, ref), nil
		case script.Do == "respond_in_progress":
			return s.once(context.Background(), o)
		default:
			return o.response(http.StatusCreated, ref), nil
		}
	})
}

func (s service) call(o order) *idem.Call[string] {
	writing := func(name string) func(context.Context, *idem.Tx, idem.Attempt) error {
		return func(ctx context.Context, tx *idem.Tx, attempt idem.Attempt) error {
			_, err := callback(ctx, tx, name, attempt.ResourceID, "")
			return err
		}
	}
	return &idem.Call[string]{
		DB:          s.db,
		Operation:   "payment",
		Namespace:   "conformance",
		Timeout:     time.Duration(o.Timeout * float64(time.Second)),
		DedupWindow: time.Duration(o.DedupWindow * float64(time.Second)),
		Prepare:     writing("prepare"),
		Unknown:     writing("unknown"),
		Send:        send,
		Ask: func(ctx context.Context, attempt idem.Attempt) (*string, error) {
			return askBank(ctx, "ask", attempt)
		},
		Respond: func(attempt idem.Attempt, result string) idem.Response {
			return o.response(statuses[result], attempt.ResourceID)
		},
		Settle: func(ctx context.Context, tx *idem.Tx, attempt idem.Attempt, _ string) error {
			return writing("settle")(ctx, tx, attempt)
		},
	}
}

func (s service) inbox(o order) *idem.Inbox {
	ignored := map[string]bool{}
	for _, name := range o.IgnoredTypes {
		ignored[name] = true
	}
	return &idem.Inbox{
		DB:           s.db,
		Consumer:     "wallet",
		EventType:    o.EventType,
		IgnoredTypes: ignored,
		MaxAttempts:  o.MaxAttempts,
		Effect: func(ctx context.Context, tx *idem.Tx, message idem.Message) error {
			_, err := callback(ctx, tx, "effect", string(message.Value), "")
			return err
		},
	}
}
