package main

import (
	"fmt"
	"io"
	"net/http"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// recordOrders writes a line for each request that has answer.OrderHeader, before the handler runs.
func recordOrders(next http.Handler, ledger io.Writer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if id := r.Header.Get(answer.OrderHeader); id != "" {
			if _, err := fmt.Fprintln(ledger, id); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
