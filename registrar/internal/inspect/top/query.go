package top

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// The values of Query.By.
const (
	ByService = "service"
	ByPort    = "port"
	ByCaller  = "caller"
	ByPod     = "pod"
)

// Query selects, groups and sorts the rows.
type Query struct {
	// Namespace is the namespace of the called services, or empty for all namespaces.
	Namespace string
	// Service and Port may be empty. Service is a name without a namespace, a hostname or an address.
	Service, Port string
	By, Sort      string
	// Routes selects the requests that have a rule, a gRPC method or a request entry, with a row for each.
	Routes bool
	// Outside selects the calls that leave the mesh instead, and replaces the other fields.
	Outside *outside.Query
	// KeepsAccounts keeps the ServiceAccounts that the metrics have in place of some workloads' names, as JSON has them.
	KeepsAccounts bool

	// others holds more names that are selected like Service, separated by spaces.
	others string
	// names is nil if KeepsAccounts is set.
	names *reading.Names
	// outgoing selects the calls from Namespace to other namespaces instead.
	outgoing bool
	// portNote says how Monitor.Resolve has read Port.
	portNote string
}

func (q *Query) selects(f traffic.Flow) bool {
	namespace, name := splitKey(f.Service)
	callerNamespace, _ := splitKey(f.Caller)
	namespace = cmp.Or(namespace, callerNamespace) // an imported service or an unknown name is listed where its callers are
	if q.outgoing {
		return callerNamespace == q.Namespace && namespace != q.Namespace
	}
	_, renamed := splitKey(q.names.RenameServer(f))
	isNamed := q.Service == "" || name == q.Service || renamed == q.Service || slices.ContainsFunc(strings.Fields(q.others), func(other string) bool {
		return other == name || other == renamed
	})
	return (q.Namespace == "" || namespace == q.Namespace) && isNamed && (q.Port == "" || f.Port == q.Port)
}

// SetTarget parses an argument of the form [NAMESPACE/]SERVICE[:PORT].
func (q *Query) SetTarget(target string) error {
	service, port, hasPort := strings.Cut(target, ":")
	namespace, name, hasNamespace := strings.Cut(service, "/")
	if !hasNamespace {
		namespace, name = q.Namespace, service
	}
	number, err := strconv.ParseUint(port, 10, 16)
	switch {
	case name == "" || strings.Contains(name, "/") || hasNamespace && !authority.ValidLabel(namespace) || strings.HasPrefix(port, "/"):
		return fmt.Errorf("%q is not a service: use a form such as payments, payments:9090 or shop/payments", target)
	case hasPort && (err != nil || number == 0):
		return fmt.Errorf("%q: the port must be a number from 1 to 65535", target)
	case q.Namespace != "" && namespace != q.Namespace:
		return fmt.Errorf("%q names the namespace %s, but -n is %s: specify only %s, and pass its namespace with -n", target, namespace, q.Namespace, name)
	}
	q.Namespace, q.Service = namespace, strings.ToLower(name)
	if hasPort {
		q.Port = strconv.FormatUint(number, 10)
	}
	return nil
}

// Complete sets the default grouping, and validates the flags.
func (q *Query) Complete() error {
	if q.By == "" {
		q.By = ByPort
		if q.Service != "" && !q.Routes {
			q.By = ByCaller
		}
	}
	switch {
	case q.Namespace != "" && !authority.ValidLabel(q.Namespace):
		return fmt.Errorf("-n %q: specify a namespace name, such as shop", q.Namespace)
	case !slices.Contains([]string{ByService, ByPort, ByCaller, ByPod}, q.By):
		return fmt.Errorf("--by %q: use service, port, caller or pod", q.By)
	case q.By == ByPod && q.Routes:
		return errors.New("--by pod has no rows by route: omit --routes")
	case lookupOrder(q.Sort) == nil:
		return fmt.Errorf("--sort %q: use failed, refused, rate, p50, p95, p99 or name", q.Sort)
	}
	return nil
}

// keepsIdleRows reports whether the user has asked for the idle rows, by their name or by the order.
func (q *Query) keepsIdleRows() bool {
	return q.Sort == "name" || q.Port != "" || q.Service != "" && !q.Routes
}

// sortsBy reports whether the rows are ordered by the percentile with this header.
func (q *Query) sortsBy(header string) bool { return strings.EqualFold(header, q.Sort+"(ms)") }

// rankFailures returns the percentage of failed calls. A port that is down ranks as failing while its clients back off.
func (r Row) rankFailures() Number {
	if r.Down && r.Failed.state != stateKnown {
		return newNumber(100)
	}
	return r.Failed
}

// compareRates puts the busiest row first. Open raw TCP connections have no rate of calls, but are busier than an idle row.
func compareRates(a, b Row) int {
	return cmp.Or(cmp.Compare(b.Rate.value, a.Rate.value), cmp.Compare(b.Bytes.value, a.Bytes.value), cmp.Compare(b.Open.value, a.Open.value), b.Rate.compare(a.Rate))
}

// lookupOrder returns the comparison that a value of --sort names, or nil. The largest numbers come first.
func lookupOrder(name string) func(a, b Row) int {
	return map[string]func(a, b Row) int{
		"failed": func(a, b Row) int {
			return cmp.Or(cmp.Compare(b.rankFailures().value, a.rankFailures().value), b.Refused.compare(a.Refused),
				cmp.Compare(b.Retried.value, a.Retried.value), compareRates(a, b))
		},
		"refused": func(a, b Row) int { return b.Refused.compare(a.Refused) },
		"rate":    compareRates,
		"p50":     func(a, b Row) int { return b.P50.compare(a.P50) },
		"p95":     func(a, b Row) int { return b.P95.compare(a.P95) },
		"p99":     func(a, b Row) int { return b.P99.compare(a.P99) },
		"name":    func(Row, Row) int { return 0 },
	}[name]
}
