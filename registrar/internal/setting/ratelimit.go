package setting

import (
	"fmt"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// resolveRateLimits keeps a running pod's last valid limit in place of an invalid entry.
func resolveRateLimits(w Workload, a *model.PodAccess) {
	a.Limits, _ = annotation.ResolveRateLimits(w.AccessSource, w.ListTCPPorts())
}

// describeRateLimits returns a row for each port's enforced entries, and a row for its dry run.
func describeRateLimits(p Pod) (rows Rows) {
	for _, l := range p.Access.Limits {
		row := Row{Port: l.Port, Key: annotation.KeyRateLimit, Name: "rate limit", Text: l.String(), State: Active}
		if l.DryRun {
			row.Name = "rate limit dry run"
			row.State = DryRun
		}
		if i := slices.IndexFunc(rows, func(r Row) bool { return r.Port == row.Port && r.State == row.State }); i >= 0 {
			rows[i].Text += "; " + row.Text
		} else {
			rows = append(rows, row)
		}
	}
	return rows
}

// parseRateLimits returns nothing for a key that does not hold rate limits on its object.
func parseRateLimits(k Key, tcpPorts []uint16) (annotation.RateLimits, annotation.Errors) {
	if _, isForService := annotation.CutRateLimitKey(k.Name); k.isOnNamespace() && !isForService || !k.isOnNamespace() && k.Name != annotation.KeyRateLimit {
		return nil, nil
	}
	return annotation.ParseRateLimits(k.Value, access.Origin{Key: k.Name, OnNamespace: k.isOnNamespace()}, tcpPorts)
}

func listLimitedPorts(k Key, _ time.Time) (ports []namedPort) {
	limits, _ := parseRateLimits(k, nil)
	for _, l := range limits {
		ports = append(ports, namedPort{number: l.Port})
	}
	return ports
}

func reviewRateLimits(n Namespace) (found []model.Problem) {
	for _, k := range n.listKeys() {
		var all Workload // a Namespace's key is judged once for all its pods
		for _, w := range k.Workloads {
			if !w.HasDefaultPort { // its protocol does not apply to Services
				all.Listed = append(all.Listed, w.Listed...)
			}
			all.Forwards = append(all.Forwards, w.Forwards...)
		}
		limits, invalid := parseRateLimits(k, all.ListTCPPorts())
		for _, err := range invalid {
			if kept := listKeptLimits(k); len(kept) > 0 {
				err.Fix += "; the pod keeps its last valid limit " + annotation.Quote(kept.String())
			}
		}
		found = append(found, reportInvalid(k.Object, invalid)...)
		for i, l := range limits {
			if !n.LacksForwards && (i == 0 || limits[i-1].Port != l.Port) {
				found = append(found, reviewLimitedProtocol(k, all, l.Port, len(limits.Enforced(l.Port)) > 0)...)
			}
		}
	}
	return found
}

// listKeptLimits returns the key's entries that running pods keep, because an edit has made them invalid.
func listKeptLimits(k Key) (kept annotation.RateLimits) {
	for _, w := range k.Workloads {
		inForce, _ := annotation.ResolveRateLimits(w.AccessSource, w.ListTCPPorts())
		w.LastLimits = nil
		asked, _ := annotation.ResolveRateLimits(w.AccessSource, w.ListTCPPorts())
		for _, l := range inForce {
			if l.Origin.Key == k.Name && !slices.Contains(asked, l) && !slices.Contains(kept, l) {
				kept = append(kept, l)
			}
		}
	}
	return kept
}

// reviewLimitedProtocol reports a limit on a port that does not carry plain HTTP. The limit stays in force, or whoever can edit
// a Service could lift it.
func reviewLimitedProtocol(k Key, w Workload, number uint16, isEnforced bool) []model.Problem {
	// A load balancer that terminates TLS often sends the Service's ports http and https to the same port of the pod.
	isHTTP := slices.ContainsFunc(w.Listed, func(p port.Port) bool { return p.Number == number }) ||
		slices.ContainsFunc(w.Forwards, func(f model.Forward) bool {
			return f.Target == number && services.FindDeclared(f.Service, f.ServicePort, nil, f.Target).Class() == port.ClassHTTP
		})
	if isHTTP {
		return nil
	}
	if i := slices.IndexFunc(w.Forwards, func(f model.Forward) bool { return f.Target == number && services.DeclaresTLS(f.ServicePort) }); i >= 0 {
		severity := model.SeverityWarning
		if isEnforced {
			severity = model.SeverityError
		}
		cause, fix := ExplainLimitedTLS(portpair.ConvertForwards(w.Forwards)[i])
		return []model.Problem{k.report(model.ReasonProtocol, severity, cause, fix)}
	}
	if cause, fix := ExplainLimitedPort(number); cause != "" {
		return []model.Problem{k.report(model.ReasonProtocol, model.SeverityWarning, cause, fix)}
	}
	return nil
}

// ExplainLimitedTLS returns why a rate limit breaks a port that a Service declares as TLS, and the fix.
func ExplainLimitedTLS(p portpair.Pair) (cause, fix string) {
	return fmt.Sprintf("the Service %s declares port %s as TLS, which fails under an enforced rate limit", p.Service, portpair.Format(p)),
		"remove the limit, or set the Service port's appProtocol to http if the pod serves plain HTTP"
}

// ExplainLimitedPort is like ExplainLimitedTLS for a port without a declared protocol. Both results are empty unless the port
// usually carries something other than plain HTTP.
func ExplainLimitedPort(number uint16) (cause, fix string) {
	usual := LookupUsualProtocol(number)
	if usual == "" {
		return "", ""
	}
	return fmt.Sprintf("port %d usually carries %s, which fails under an enforced rate limit", number, usual),
		"remove the limit, or list the port in " + annotation.KeyPorts + " if it serves plain HTTP"
}

// LookupUsualProtocol names what a well-known port carries instead of plain HTTP, or returns "".
func LookupUsualProtocol(number uint16) string {
	return map[uint16]string{
		443: "TLS", 6443: "TLS", 8443: "TLS", 9443: "TLS", 22: "SSH", 25: "SMTP", 1433: "SQL Server", 1883: "MQTT", 3306: "MySQL", 4222: "NATS",
		5432: "PostgreSQL", 5672: "AMQP", 6379: "Redis", 9042: "Cassandra", 9092: "Kafka", 11211: "Memcached", 27017: "MongoDB",
	}[number]
}
