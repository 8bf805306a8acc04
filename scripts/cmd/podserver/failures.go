package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
)

// addFailures makes a handler respond with 500 as the options needs and fail say.
func addFailures(next http.Handler, spec listenSpec) http.Handler {
	var requests atomic.Uint64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// This spreads the failures evenly, so that any 100 consecutive requests have the exact share.
		if requests.Add(1)*spec.failPercent%100 < spec.failPercent {
			http.Error(w, "failed on purpose", http.StatusInternalServerError)
			return
		}
		if spec.needs != "" {
			if err := callDependency(r.Context(), spec.needs); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// callDependency returns an error unless url responds with 200.
func callDependency(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode == http.StatusOK {
		return err
	}
	return fmt.Errorf("%s: %s", url, response.Status)
}
