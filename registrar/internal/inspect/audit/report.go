package audit

import (
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// Window is how long a caller is remembered after its last call. Envoy keeps an unused counter at least this long.
const Window = time.Hour

// Report lists the callers of the pods of one node, or of all nodes after Merge. `access -o json` prints it.
type Report struct {
	// Node is empty in a merged report.
	Node        string `json:"node,omitempty"`
	TrustDomain string `json:"trustDomain"`
	// Since is the time from which no caller is missing, apart from Problems. Earlier calls may be included too.
	Since time.Time `json:"since,omitzero"`
	// Time is when the report was collected.
	Time time.Time `json:"time,omitzero"`
	// Services are sorted by namespace and name.
	Services []Service `json:"services"`
	// Problems say why callers of any service are missing. Warnings say why some might be, and which rules are
	// invalid or not in force.
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	// DefaultUsers lists the workloads in the mesh that have the default ServiceAccount, by namespace.
	DefaultUsers map[string][]string `json:"defaultUsers,omitempty"`
	// Routes are the routed ports whose parents, backends or mirrors are among the Services.
	Routes []routeaccess.Port `json:"routes,omitempty"`

	// cutoff is the argument of KeepSince.
	cutoff time.Time
}

// ListPlaintextClients returns the distinct addresses of the plaintext clients.
func (r Report) ListPlaintextClients() (addresses []netip.Addr) {
	for _, s := range r.Services {
		for _, p := range s.Ports {
			for _, c := range p.Callers {
				if c.IsPlaintext() {
					addresses = append(addresses, c.Caller.Address)
				}
			}
		}
	}
	slices.SortFunc(addresses, netip.Addr.Compare)
	return slices.Compact(addresses)
}

// IsComplete reports whether no caller is known to be missing.
func (r Report) IsComplete() bool { return len(r.listProblems()) == 0 }

// listProblems returns the problems of the report and of its services.
func (r Report) listProblems() []string {
	problems := slices.Clone(r.Problems)
	for _, s := range r.Services {
		for _, problem := range sortDistinct(s.Problems) {
			problems = append(problems, s.String()+": "+problem)
		}
	}
	return problems
}

// Service is the group of pods to which a Namespace's key for one service applies.
type Service struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Since is like Report.Since, for the nodes that know the service.
	Since time.Time `json:"since,omitzero"`
	// NewestPod is when the newest pod joined the mesh, which is when its plaintext counters start.
	NewestPod time.Time `json:"newestPod,omitzero"`
	// Rules are the distinct rules of the pods. There are none if the pods are gone, or if their rules are unknown.
	Rules []Rules `json:"rules,omitempty"`
	// Keys are the distinct choices of the pods. There are none without Kubernetes.
	Keys []KeyChoice `json:"keys,omitempty"`
	// HostnameRefusal is why a pod refuses all calls to its mesh hostnames, whatever the entries and verdicts say.
	HostnameRefusal string `json:"hostnameRefusal,omitempty"`
	// Ports are the ports that a pod declares, that a rule names, that a Service leads to, or that were called, in ascending order.
	Ports []Port `json:"ports,omitempty"`
	// Unlisted has the refusals that Ports lacks, because a node had no room for their ports. They have no time.
	Unlisted []Unlisted `json:"unlisted,omitempty"`
	// Problems say why callers of this service are missing.
	Problems []string `json:"problems,omitempty"`
}

// Unlisted counts a caller's refused calls to unknown ports.
type Unlisted struct {
	Caller  access.Caller `json:"caller"`
	Refused uint64        `json:"refused"`
}

// Rules holds a pod's access rule and its dry run. Each is empty if the pod has none.
type Rules struct {
	Rule   access.Rule `json:"rule,omitempty"`
	DryRun access.Rule `json:"dryRun,omitempty"`
	// Exports are the pod's ports that peers can reach.
	Exports []model.PodExport `json:"exports,omitempty"`
}

// Equal reports whether the rules, the dry runs and the exports are equal.
func (r Rules) Equal(other Rules) bool {
	return r.Rule.Equal(other.Rule) && r.DryRun.Equal(other.DryRun) && slices.Equal(r.Exports, other.Exports)
}

// lacksEntry reports whether the call is from a peer, and all its ways to the port need an entry that the rule lacks. The
// counters do not say which of several exports a peer has called.
func (r Rules) lacksEntry(rule access.Rule, call access.Call) bool {
	isExported := false
	for _, e := range r.Exports {
		if e.Port == call.Port && e.HasCaller(call.Caller.ID) {
			if !e.LacksEntry(rule) {
				return false
			}
			isExported = true
		}
	}
	return isExported
}

// refuses reports whether the pod refuses the call under a rule, which is r.Rule or r.DryRun.
func (r Rules) refuses(rule access.Rule, call access.Call) bool {
	return rule.Decide(call).Result == access.Refused || r.lacksEntry(rule, call)
}

// listExports returns the pods' distinct exports of a port that keep selects.
func (s Service) listExports(port uint16, keep func(model.PodExport, Rules) bool) (out []model.PodExport) {
	for _, r := range s.Rules {
		for _, e := range r.Exports {
			if e.Port == port && keep(e, r) && !slices.Contains(out, e) {
				out = append(out, e)
			}
		}
	}
	return out
}

// Port lists the callers of one port of a service's pods.
type Port struct {
	Number uint16 `json:"number"`
	// Pairs are the Service ports that lead to the port.
	Pairs []portpair.Pair `json:"servicePorts,omitempty"`
	// Entries are the distinct entries that decide the port in Service.Rules, and DryRun are those of the dry runs.
	Entries []access.Entry `json:"entries,omitempty"`
	DryRun  []access.Entry `json:"dryRun,omitempty"`
	// RateLimits are the distinct entries of the pods' rate limits, including dry runs.
	RateLimits annotation.RateLimits `json:"rateLimits,omitempty"`
	// Undeclared is set if only a rate limit names the port: no pod, rule or Service does, and nobody has called it.
	Undeclared bool `json:"undeclared,omitempty"`
	// IsTCP is set if a pod declares the port as tcp although it has request entries, which the mesh then cannot apply.
	IsTCP bool `json:"isTCP,omitempty"`
	// Callers has the identities in order, and then the addresses of plaintext clients.
	Callers []Seen `json:"callers,omitempty"`
	// Plaintext is the number of plaintext connections that were admitted.
	Plaintext uint64 `json:"plaintext,omitempty"`
	// Uncarried says why mesh pods call the port in plaintext, for each Service that leads to it and that the mesh does not carry.
	Uncarried []string `json:"uncarried,omitempty"`
	// Incomplete is set if a pod had more plaintext clients than it can record.
	Incomplete bool `json:"incomplete,omitempty"`
}

// Seen is one caller of a port.
type Seen struct {
	Caller access.Caller `json:"caller"`
	// Pod is the namespace/name of the pod that now has a plaintext client's address, if that is known.
	Pod string `json:"pod,omitempty"`
	// PodJoined is when that pod joined the mesh, which may be long after it got the address. NamePods clears it.
	PodJoined time.Time `json:"podJoined,omitzero"`
	// Captured is set if both pods use the mesh for Services. Excluded ports and Services that are not carried still bypass it.
	Captured bool `json:"captured,omitempty"`
	// PlaintextFrom has the addresses of the captured pods with this identity that got through in plaintext. Their next
	// connections will have the identity, which no address in a rule admits.
	PlaintextFrom []netip.Addr `json:"plaintextFrom,omitempty"`
	// Passed and Refused count requests and connections, under the rules that were in force at the time.
	Passed  uint64 `json:"passed"`
	Refused uint64 `json:"refused"`
	// Limited counts the requests among Passed that a rate limit then refused, and WouldBeLimited those that exceeded the
	// limit's dry run. A request can be in both. Neither affects the Verdict.
	Limited        uint64 `json:"limited,omitempty"`
	WouldBeLimited uint64 `json:"wouldBeLimited,omitempty"`
	// LastPassed and LastRefused are the latest known times of these calls. Undated is set if there may be later calls.
	LastPassed  time.Time `json:"lastPassed,omitzero"`
	LastRefused time.Time `json:"lastRefused,omitzero"`
	Undated     bool      `json:"undated,omitempty"`
	// Open is set if the caller has a long-lived connection or stream.
	Open bool `json:"open,omitempty"`
	// RawTCP is set if the port's dry run has request entries, and the caller got through with raw TCP.
	RawTCP bool `json:"rawTCP,omitempty"`
	// Trials are the results of the port's dry run for the caller's requests, if the dry run has request entries.
	Trials  []Trial `json:"trials,omitempty"`
	Verdict Verdict `json:"verdict"`
	// LacksEntry is set if the caller is refused because it belongs to a peer, and a pod's rule has no entry for the port.
	LacksEntry bool `json:"lacksEntry,omitempty"`
	// AdmittedBy names the entries that admit the caller if the rule admits only some of its requests, as in "8080 /admin".
	AdmittedBy []string `json:"admittedBy,omitempty"`
}

// Verdict is what the current rules say about a caller. If the pods of a service disagree, the strictest pod decides.
type Verdict string

// The verdicts.
const (
	Allowed Verdict = "allowed"
	Refused Verdict = "refused"
	// DependsOnRequest means that the rule admits only some of the caller's requests.
	DependsOnRequest Verdict = "depends on the request"
	// WouldBeRefused means that the rule admits the caller, and the dry run refuses it or a request that it has sent.
	WouldBeRefused Verdict = "would be refused"
	// Unknown means that the service has no pod with a known rule.
	Unknown Verdict = "unknown"
)

// DecideVerdict returns what the strictest of the rules says about all that a caller can send to a port.
func DecideVerdict(rules []Rules, call access.Call) Verdict {
	switch {
	case len(rules) == 0:
		return Unknown
	case slices.ContainsFunc(rules, func(r Rules) bool { return r.refuses(r.Rule, call) }):
		return Refused
	case slices.ContainsFunc(rules, func(r Rules) bool { return len(r.DryRun) > 0 && r.refuses(r.DryRun, call) }):
		return WouldBeRefused
	case slices.ContainsFunc(rules, func(r Rules) bool { return r.Rule.Decide(call).Result == access.DependsOnRequest }):
		return DependsOnRequest
	}
	return Allowed
}

// findEntries returns the distinct entries that decide a port in the rules, and in the dry runs.
func findEntries(rules []Rules, port uint16) (entries, dryRun []access.Entry) {
	for _, r := range rules {
		if e := r.Rule.Find(port); !containsEntry(entries, e) {
			entries = append(entries, e)
		}
		if e := r.DryRun.Find(port); len(r.DryRun) > 0 && !containsEntry(dryRun, e) {
			dryRun = append(dryRun, e)
		}
	}
	return entries, dryRun
}

func containsEntry(entries []access.Entry, e access.Entry) bool {
	return slices.ContainsFunc(entries, func(o access.Entry) bool { return access.Rule{o}.Equal(access.Rule{e}) })
}

// GotThrough reports whether any of the caller's calls was admitted, even if only in plaintext.
func (s Seen) GotThrough() bool { return s.Passed > 0 || s.Open || len(s.PlaintextFrom) > 0 }

// IsPlaintext reports whether the caller has no identity.
func (s Seen) IsPlaintext() bool { return s.Caller.ID == "" }

// String returns namespace/name.
func (s Service) String() string { return s.Namespace + "/" + s.Name }
