package startuptaint

import (
	"net/http"
	"sync/atomic"
	"time"
)

// serverClock is a transport that learns the API server's time from the Date header of its responses. That clock sets a node's
// creation time, whereas the clock of a machine that has just booted can be wrong.
type serverClock struct {
	next   http.RoundTripper
	latest atomic.Pointer[clockReading]
}

type clockReading struct{ server, local time.Time }

// RoundTrip implements http.RoundTripper.
func (c *serverClock) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := c.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		c.latest.Store(&clockReading{server: date, local: time.Now()})
	}
	return response, nil
}

// measureAge returns the time since a timestamp of the API server. It is 0 for a timestamp from a replica whose clock is ahead.
func (c *serverClock) measureAge(created time.Time) time.Duration {
	now := time.Now()
	if r := c.latest.Load(); r != nil {
		now = r.server.Add(time.Since(r.local))
	}
	return max(now.Sub(created), 0)
}
