package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"shop/internal/idem"
)

const (
	approved = "approved"
	declined = "declined"
)

// bankClient follows no redirect, since the response to the GET that follows a 302 is not the answer to a charge.
var bankClient = &http.Client{
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// A bank is the payment provider, here ../acquirer.
type bank struct {
	url string
}

type charge struct {
	AmountCents int64  `json:"amount_cents"`
	Currency    string `json:"currency"`
	Token       string `json:"payment_method_token"`
}

type verdict struct {
	Status string `json:"status"`
	Ref    string `json:"acquirer_ref"`
}

func (v verdict) isDefinite() bool {
	return v.Status == approved || v.Status == declined
}

// capture charges the customer. It sends what the first attempt stored, so that all attempts send the same.
func (b bank) capture(ctx context.Context, attempt idem.Attempt) (verdict, error) {
	var c charge
	if err := json.Unmarshal(attempt.Context, &c); err != nil {
		return verdict{}, err
	}
	body, err := json.Marshal(c)
	if err != nil {
		return verdict{}, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, b.url+"/captures", bytes.NewReader(body))
	if err != nil {
		return verdict{}, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Idempotency-Key", attempt.CallKey)
	// Otherwise net/http may send a request with that header again by itself, which only a bank that deduplicates survives.
	request.GetBody = nil

	v, err := fetchVerdict(request)
	if err == nil && !v.isDefinite() {
		return v, errors.New("the bank has neither approved nor declined")
	}
	return v, err
}

// status asks what became of a charge. That the bank doesn't know the key is no proof that it never will.
func (b bank) status(ctx context.Context, attempt idem.Attempt) (*verdict, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, b.url+"/captures/"+attempt.CallKey, nil)
	if err != nil {
		return nil, err
	}
	v, err := fetchVerdict(request)
	if err != nil || !v.isDefinite() {
		return nil, err
	}
	return &v, nil
}

func fetchVerdict(request *http.Request) (v verdict, err error) {
	response, err := bankClient.Do(request)
	if err != nil {
		return v, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return v, fmt.Errorf("the bank has answered with HTTP %d", response.StatusCode)
	}
	err = json.NewDecoder(response.Body).Decode(&v)
	return v, err
}
