package idem

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
)

// Response is what a client is sent, and what is stored for its retries.
type Response struct {
	Status  int
	Headers [][]string // pairs of a name and a value
	Body    []byte
}

// JSON is a response with a JSON body.
func JSON(status int, body string) Response {
	return Response{status, [][]string{{"content-type", "application/json"}}, []byte(body)}
}

// Problem is a response with a problem document. The detail must not quote the request.
func Problem(status int, code, detail string) Response {
	body := fmt.Sprintf(`{"type": "about:blank", "title": %q, "status": %d, "code": %q, "detail": %q}`,
		http.StatusText(status), status, code, detail)
	return Response{status, [][]string{{"content-type", "application/problem+json"}}, []byte(body)}
}

// Failure is the response to a request that has ended with err, which it logs.
func Failure(err error) Response {
	log.Printf("a request has failed: %s", Describe(err))
	if !MayRetry(err) {
		return Problem(http.StatusInternalServerError, "internal_error", "The request has failed.")
	}
	response := Problem(http.StatusServiceUnavailable, "try_again", "Send the request again with the same key.")
	response.Headers = append(response.Headers, []string{"retry-after", "1"})
	return response
}

// Send writes the response to a client.
func (r Response) Send(w http.ResponseWriter) {
	for _, header := range r.Headers {
		w.Header().Add(header[0], header[1])
	}
	w.WriteHeader(r.Status)
	if _, err := w.Write(r.Body); err != nil {
		log.Printf("sending a response: %v", err)
	}
}

// isFinal is false for a response that asks for a retry. If it were stored, each retry would get it again.
func (r Response) isFinal() bool {
	var problem struct{ Code string }
	isProblem := json.Unmarshal(r.Body, &problem) == nil
	if isProblem && (problem.Code == "operation_in_progress" || problem.Code == "operation_uncertain") {
		return false
	}
	return r.Status < 500 && r.Status != http.StatusTooManyRequests
}

// response calls one of idem's functions that return a response.
func (tx *Tx) response(ctx context.Context, function string, args ...any) (Response, error) {
	var r Response
	err := tx.conn.QueryRow(ctx, "SELECT status, headers, body FROM "+function, args...).Scan(&r.Status, &r.Headers, &r.Body)
	return r, err
}
