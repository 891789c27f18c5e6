package idem

import "testing"

func TestOnlyAResponseThatAsksForTheSameRequestIsNotFinal(t *testing.T) {
	accepted := JSON(202, `{"job": 7}`)
	accepted.Headers = append(accepted.Headers, []string{"retry-after", "5"})
	for _, response := range []Response{accepted, JSON(402, `[]`), Problem(409, "sold_out", "")} {
		if !response.isFinal() {
			t.Errorf("%d %s would be rolled back", response.Status, response.Body)
		}
	}
	for _, response := range []Response{JSON(429, `{}`), JSON(503, `{}`), Problem(202, "operation_uncertain", "")} {
		if response.isFinal() {
			t.Errorf("%d %s would be stored", response.Status, response.Body)
		}
	}
}
