package client

import (
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"k8s.io/client-go/transport"

	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// maxJitter limits the additional delay, regardless of the value of Retry-After.
const maxJitter = 10 * time.Second

// jitter is a RoundTripper that adds jitter to retries. client-go retries a request that
// the API server rejects with Retry-After, at most ten times, and waits exactly that many
// seconds. All nodes that were rejected together would retry together. With jitter each
// waits up to twice as long.
type jitter struct{ next http.RoundTripper }

func withJitter(next http.RoundTripper) http.RoundTripper { return jitter{next} }

var _ transport.WrapperFunc = withJitter

// RoundTrip implements http.RoundTripper.
func (j jitter) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := j.next.RoundTrip(req)
	if err != nil || resp.StatusCode != http.StatusTooManyRequests && resp.StatusCode < http.StatusInternalServerError {
		return resp, err
	}
	seconds, err := strconv.Atoi(resp.Header.Get("Retry-After"))
	if err != nil || seconds <= 0 {
		return resp, nil //nolint:nilerr // client-go does not retry without Retry-After
	}
	sleep.For(req.Context(), rand.N(min(time.Duration(seconds)*time.Second, maxJitter))) //nolint:gosec // no secret
	return resp, nil
}
