package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"shop/internal/idem"
)

func TestARedirectIsNoAnswerToACharge(t *testing.T) {
	routes := http.NewServeMux()
	routes.Handle("/captures", http.RedirectHandler("/latest", http.StatusFound))
	routes.HandleFunc("/latest", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"status": "approved"}`)
	})
	server := httptest.NewServer(routes)
	defer server.Close()

	v, err := bank{server.URL}.capture(t.Context(), idem.Attempt{Context: []byte(`{}`)})
	if err == nil || err.Error() != "the bank has answered with HTTP 302" {
		t.Errorf("got %v and %v", v, err)
	}
}
