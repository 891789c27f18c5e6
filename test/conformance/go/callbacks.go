package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log"
	"net/http"
	"os"
	"time"

	"shop/internal/idem"
)

var errScripted = errors.New("scripted")

// A script is the runner's answer to a callback.
type script struct {
	Do, SQL, Then string
	Status        int
	Result        *string
}

// callback writes the row of a callback, and does what the runner says.
func callback(ctx context.Context, tx *idem.Tx, name, ref, key string) (script, error) {
	if name != "prepare" && name != "unknown" {
		if err := tx.Exec(ctx, "SELECT outbox_emit('t', 'k'::text, 'done', '{}'::jsonb)"); err != nil {
			return script{}, err
		}
	}
	if err := insert(ctx, tx, name, ref); err != nil {
		return script{}, err
	}
	s, err := askRunner(name, map[string]any{"ref": ref, "key": key})
	if err != nil {
		return s, err
	}

	switch s.Do {
	case "sql":
		if err = tx.Exec(ctx, s.SQL); err == nil && s.Then == "throw" {
			err = errScripted
		}
	case "hide":
		log.Printf("hiding %v", tx.Exec(ctx, s.SQL))
	case "write_invalid":
		err = insert(ctx, tx, name, "invalid")
	case "rollback":
		err = tx.Exec(ctx, "ROLLBACK")
	case "start_over":
		if err = tx.Exec(ctx, "ROLLBACK"); err == nil {
			err = insert(ctx, tx, name, ref)
		}
	}
	return s, err
}

func insert(ctx context.Context, tx *idem.Tx, name, ref string) error {
	return tx.Exec(ctx, "INSERT INTO effect VALUES (gen_random_uuid(), $1, $2)", name, ref)
}

func send(ctx context.Context, attempt idem.Attempt) (string, error) {
	result, err := askBank(ctx, "send", attempt)
	if err != nil {
		return "", err
	}
	if result == nil {
		return "", errors.New("no definite result")
	}
	return *result, nil
}

func askBank(ctx context.Context, name string, attempt idem.Attempt) (*string, error) {
	deadline, _ := ctx.Deadline()
	s, err := askRunner(name, map[string]any{"ref": attempt.ResourceID, "call_key": attempt.CallKey,
		"principal": attempt.Principal, "key": attempt.Key, "seconds": time.Until(deadline).Seconds()})
	return s.Result, err
}

// askRunner takes no context, so that the runner also sees a call that is made too late.
func askRunner(name string, question map[string]any) (s script, err error) {
	body, err := json.Marshal(question)
	if err != nil {
		return s, err
	}
	response, err := http.Post(os.Getenv("RUNNER_URL")+"/"+name, "application/json", bytes.NewReader(body))
	if err != nil {
		return s, err
	}
	defer response.Body.Close()

	if err := json.NewDecoder(response.Body).Decode(&s); err != nil {
		return s, err
	}
	switch s.Do {
	case "exit":
		os.Exit(1)
	case "throw":
		return s, errScripted
	}
	return s, nil
}
