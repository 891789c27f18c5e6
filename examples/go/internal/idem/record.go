package idem

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"
)

// Request is what identifies a client's request.
type Request struct {
	Principal string // who has signed in
	Key       string // the header Idempotency-Key
	Path      string // with the query, so that a key is not replayed for another resource
	Body      []byte // JSON, as it was received
}

// Attempt is one try at a request. It owns the record until another takes over.
type Attempt struct {
	Principal  string
	Key        string
	ResourceID string          // a UUID for your row, which a failover can change
	CallKey    string          // the idempotency key for the provider, which never changes
	Context    json.RawMessage // the parameters of the call, as the first attempt stored them

	number   int64
	deadline time.Time // of its call
}

// attemptColumns are the columns that Attempt.fields scans.
const attemptColumns = "principal_id, idempotency_key, " + recordColumns

const recordColumns = `coalesce(attempt, 0), coalesce(resource_id::text, ''),
	coalesce(context ->> 'call_key', resource_id::text, ''), context`

func (a *Attempt) fields() []any {
	return []any{&a.Principal, &a.Key, &a.number, &a.ResourceID, &a.CallKey, &a.Context}
}

// A claim is what idem_try_insert returns: an attempt if run is true, and otherwise the response to send.
type claim struct {
	Attempt
	outcome      string
	run, changed bool
	response     Response
}

// A mark says that an external call follows the claim. Its fields are nil if none does.
type mark struct {
	namespace            *string
	timeout, dedupWindow *time.Duration
	context              json.RawMessage
}

// A badRequest is the code of a problem with the client's key or body.
type badRequest string

func (code badRequest) Error() string { return string(code) }

func (tx *Tx) claim(ctx context.Context, operation string, request Request, call mark) (claim, error) {
	// OFFSET 0 keeps the planner from computing the hash for each of its uses.
	const sql = `
		SELECT outcome, run, changed, coalesce(status, 0), headers, body, ` + attemptColumns + `
		FROM (SELECT $1::text, $2::text, idem_key($2::text), $5::text)
				AS request (principal_id, sent_key, idempotency_key, namespace),
			(SELECT CASE $9::text WHEN '' THEN idem_hash($3::bytea)
				ELSE idem_request_hash('POST', $9::text, $3::bytea) END OFFSET 0) AS hashed (hash),
			idem_try_insert(principal_id, sent_key, hash, $4::text,
				call_timeout => $6::interval, dedup_window => $7::interval,
				context => CASE WHEN namespace IS NOT NULL THEN $8::jsonb ||
					jsonb_build_object('call_key', idem_call_key(namespace, principal_id, sent_key, hash)) END)`

	var c claim
	switch {
	case request.Key == "":
		return c, badRequest("idempotency_key_missing")
	case !isText(request.Key):
		return c, badRequest("idempotency_key_malformed")
	case len(request.Body) == 0, !isText(request.Path):
		return c, badRequest("request_malformed")
	}
	fields := []any{&c.outcome, &c.run, &c.changed, &c.response.Status, &c.response.Headers, &c.response.Body}
	err := tx.conn.QueryRow(ctx, sql, request.Principal, request.Key, request.Body, operation,
		call.namespace, call.timeout, call.dedupWindow, call.context, request.Path).
		Scan(append(fields, c.fields()...)...)
	switch serverError(err).ColumnName {
	case "idempotency_key":
		return c, badRequest("idempotency_key_malformed")
	case "body":
		return c, badRequest("request_malformed")
	}
	return c, err
}

// isText tells whether PostgreSQL takes s as text.
func isText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsRune(s, 0)
}

// refuse turns a badRequest into its response, and passes on any other error.
func (db *DB) refuse(ctx context.Context, err error) (Response, error) {
	code, ok := errors.AsType[badRequest](err)
	if !ok {
		return Response{}, err
	}
	if code == "request_malformed" {
		return Problem(http.StatusBadRequest, string(code), "The path is malformed, or the body is not valid JSON."), nil
	}
	var response Response
	err = db.Transact(ctx, func(ctx context.Context, tx *Tx) (err error) {
		response, err = tx.response(ctx, "idem_http_problem($1::text)", string(code))
		return err
	})
	return response, err
}

// complete stores a response without its cookies, and returns it with them. It refuses one that is not final.
func (tx *Tx) complete(ctx context.Context, a Attempt, r Response) (Response, error) {
	const function = "idem_complete($1::text, $2::text, $3::bigint, $4::integer, $5::bytea, coalesce($6::jsonb, '[]'))"

	if !r.isFinal() {
		return r, errNotFinal
	}
	var headers, cookies [][]string
	for _, header := range r.Headers {
		if strings.EqualFold(header[0], "set-cookie") {
			cookies = append(cookies, header)
		} else {
			headers = append(headers, header)
		}
	}
	stored, err := tx.response(ctx, function, a.Principal, a.Key, a.number, r.Status, r.Body, headers)
	stored.Headers = append(stored.Headers, cookies...)
	return stored, err
}

func (tx *Tx) markUnknown(ctx context.Context, a Attempt, reason string) (Response, error) {
	return tx.response(ctx, "idem_mark_unknown($1::text, $2::text, $3::bigint, $4::text)",
		a.Principal, a.Key, a.number, reason)
}
