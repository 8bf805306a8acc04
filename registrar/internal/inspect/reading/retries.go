package reading

import "github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"

// Retries hide failures if they save this share of the requests, and at least this many a second. The mesh also retries a few
// requests whenever a pod stops, which needs no attention. minRetried keeps these out while the rates cover only seconds.
const (
	minHiddenShare = 0.05
	minHiddenRate  = 0.1
	minRetried     = 5
)

// RouteStats holds the statistics of a flow that has a route.
type RouteStats struct {
	traffic.Stats
	Retries Retries
}

// Retries says how often the requests of rules took more than one attempt. It is zero for other requests.
type Retries struct {
	// Each of these rates is a part of the previous one.
	requests, retried, recovered float64
	// count is the number of retried requests behind the rates.
	count uint64
	// incomplete is set if the requests have no rate yet.
	incomplete bool
}

// ListRoutes returns the flows of m.Routes with their retries.
func (m *Mesh) ListRoutes() (out []RouteStats) {
	retried := map[traffic.Flow]traffic.Stats{}
	for _, s := range m.retried.Flows() {
		retried[s.Flow] = s
	}
	for _, s := range m.Routes.Flows() {
		if s.Route == traffic.NoRule && s.Measured && s.Rate() == 0 {
			continue // its row asks for a final rule, which the routes may have by now
		}
		route := RouteStats{Stats: s}
		if r := retried[s.Flow]; !s.Inbound && s.Route != traffic.NoRule {
			route.Retries = Retries{
				requests: max(s.Rate(), r.Rate()), retried: r.Rate(), recovered: r.Rate() * (1 - r.Failed()), count: r.Recent,
				incomplete: !s.Measured,
			}
		}
		out = append(out, route)
	}
	return out
}

// Add adds the retries of another flow.
func (r *Retries) Add(o Retries) {
	*r = Retries{r.requests + o.requests, r.retried + o.retried, r.recovered + o.recovered, r.count + o.count, r.incomplete || o.incomplete}
}

// HasRequests reports whether a rule has requests that could be retried.
func (r Retries) HasRequests() bool { return r.requests > 0 }

// IsUnknown reports whether no retry was counted, although some may have happened.
func (r Retries) IsUnknown() bool { return r.incomplete && r.retried == 0 }

// Share returns the fraction of the requests that were retried.
func (r Retries) Share() float64 { return divide(r.retried, r.requests) }

// Recovered returns the fraction of the retried requests that succeeded.
func (r Retries) Recovered() float64 { return divide(r.recovered, r.retried) }

// HideFailures reports whether the backend fails often without its callers noticing.
func (r Retries) HideFailures() bool {
	return r.recovered >= max(minHiddenRate, minHiddenShare*r.requests) && r.count >= minRetried
}

func divide(part, whole float64) float64 {
	if whole == 0 {
		return 0
	}
	return part / whole
}
