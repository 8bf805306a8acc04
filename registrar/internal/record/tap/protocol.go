// Package tap implements the live view of a pod's calls. In the registrar, a Hub passes records to the watchers of each
// pod. The commands read them with a Client, and print them with FormatRecord.
//
// The protocol is one HTTP request, whose response has one JSON object on each line. The registrar serves it on its admin
// socket, and on port 15006 of each pod's loopback.
package tap

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// Path is the HTTP path of the live view.
const Path = "/portolan/tap"

const (
	// A request must be a POST with this host and header. A web page cannot send that, even through DNS rebinding, and
	// neither can an application that is tricked into fetching a URL. The header in the response tells the registrar from
	// an application on the same port.
	requestHost     = "registrar"
	protocolHeader  = "Portolan-Tap"
	protocolVersion = "1"
)

// HeartbeatInterval is how often a stream gets an empty event, so that a client can tell an idle pod from a lost one.
const HeartbeatInterval = time.Second

// The registrar opens a pod's port once the pod has been Ready for ReadyDelay, or has existed for UnreadyDelay. An
// application that needs the same port has usually bound it by then.
const (
	ReadyDelay   = 5 * time.Second
	UnreadyDelay = time.Minute
)

// Filter selects calls. The zero value selects all calls.
type Filter struct {
	Port uint16
	// Path selects the requests for a path, and for the paths below it. A segment "*" matches any one segment.
	Path   string
	Failed bool
	// SlowerThan selects the requests that took longer, unless it is 0. A raw TCP connection has a lifetime, but no latency.
	SlowerThan time.Duration

	// target is the pod's own port for Port, which selects inbound calls too. The Hub sets it.
	target uint16
}

// ParseThreshold parses a value of Filter.SlowerThan.
func ParseThreshold(text string) (time.Duration, error) {
	d, err := time.ParseDuration(text)
	if err != nil || d < time.Millisecond {
		return 0, errors.New("use a duration of at least 1ms with a unit, such as 500ms or 2s")
	}
	return d, nil
}

// Validate returns an error for a path that no request can have.
func (f Filter) Validate() error {
	if f.Path != "" && (f.Path[0] != '/' || record.CleanPath(f.Path) != f.Path) {
		return fmt.Errorf("invalid path %.80q: write at most %d bytes without a query, such as /orders or /shop.Payments/Refund", f.Path, record.MaxPath)
	}
	return nil
}

func (f Filter) matches(r *record.Record) bool {
	if !f.matchesPort(r) || f.Failed && !r.Failed() || !f.matchesDuration(r) {
		return false
	}
	return f.Path == "" || r.Request != nil && coversPath(f.Path, r.Request.Path)
}

func (f Filter) matchesPort(r *record.Record) bool {
	return f.Port == 0 || f.Port == r.Port || f.target != 0 && f.target == r.Port && r.Direction == record.Inbound
}

func (f Filter) matchesDuration(r *record.Record) bool {
	return f.SlowerThan == 0 || r.Request != nil && r.Duration > f.SlowerThan
}

// coversPath reports whether path starts with the segments of pattern.
func coversPath(pattern, path string) bool {
	hasMore := true
	for wanted := range strings.SplitSeq(strings.TrimSuffix(pattern, "/"), "/") {
		if !hasMore {
			return false
		}
		var segment string
		if segment, path, hasMore = strings.Cut(path, "/"); wanted != segment && wanted != "*" {
			return false
		}
	}
	return true
}

func (f Filter) encode() url.Values {
	query := url.Values{"path": {f.Path}, "failed": {strconv.FormatBool(f.Failed)}}
	if f.Port != 0 {
		query.Set("port", strconv.Itoa(int(f.Port)))
	}
	if f.SlowerThan != 0 {
		query.Set("slowerThan", f.SlowerThan.String())
	}
	return query
}

func parseFilter(query url.Values) (f Filter, err error) {
	f = Filter{Path: query.Get("path"), Failed: query.Get("failed") == "true"}
	if query.Has("port") {
		if f.Port, err = port.ParseNumber(query.Get("port")); err != nil {
			return f, err
		}
	}
	if query.Has("slowerThan") {
		if f.SlowerThan, err = ParseThreshold(query.Get("slowerThan")); err != nil {
			return f, fmt.Errorf("invalid slowerThan %.80q: %w", query.Get("slowerThan"), err)
		}
	}
	return f, f.Validate()
}

// Event is a line of the response. It has at most one field.
type Event struct {
	// Share is the random fraction of the selected calls that follow. The first share means that Envoy
	// has started recording.
	Share  float64        `json:"share,omitempty"`
	Record *record.Record `json:"record,omitempty"`
	// Dropped counts the records that were lost, because the client read too slowly.
	Dropped int `json:"dropped,omitempty"`
	// Note says how the registrar has read the filter's port.
	Note string `json:"note,omitempty"`
	// End is the last event.
	End EndReason `json:"end,omitempty"`
}

// EndReason says why the registrar has closed a stream.
type EndReason string

// The values of EndReason.
const (
	PodRemoved       EndReason = "the pod has terminated, or left the mesh"
	RegistrarStopped EndReason = "the node's registrar is stopping: run the command again after its restart"
	PortDeclared     EndReason = "the pod now declares port 15006, so it can be tapped only with `registrar tap` on its node"
)

// Error implements error, so that an EndReason can be the cause of a context's cancellation.
func (r EndReason) Error() string { return string(r) }
