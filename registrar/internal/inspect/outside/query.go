package outside

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Query selects rows. The zero value selects all.
type Query struct {
	// Namespace is empty for all namespaces. The nodes apply it.
	Namespace string
	// Since omits the rows without an open connection whose last attempt is older.
	Since time.Duration
	// workload has no kind if the user wrote only a name.
	workload explain.Workload
	// pods replaces workload if it is not nil.
	pods []string
}

// SetPods selects the callers of these pods of the namespace, which are given as namespace/name.
func (q *Query) SetPods(namespace string, pods []string) {
	q.Namespace = namespace
	q.workload = explain.Workload{Name: cmp.Or(q.workload.Name, pods[0])}
	q.pods = pods
}

// HasCaller reports whether the report has a caller that the query selects.
func (q Query) HasCaller(r model.OutsideReport) bool {
	callers, _ := q.findCallers(r)
	return len(callers) > 0
}

// HasWorkload reports whether the query selects only some callers.
func (q Query) HasWorkload() bool { return q.workload.Name != "" }

// ListCallers returns the selected callers as NAMESPACE/NAME, including those without rows.
func (q Query) ListCallers(r model.OutsideReport) []string {
	callers, _ := q.findCallers(r)
	return slices.Sorted(maps.Keys(callers))
}

// SetWorkload parses NAME, NAMESPACE/NAME or KIND/NAME.
func (q *Query) SetWorkload(message string) error {
	if explain.ValidateCaller(message) != nil {
		return errors.New("the argument must be the calling workload: write NAME, NAMESPACE/NAME, or a form such as deploy/orders")
	}
	prefix, name, hasPrefix := strings.Cut(message, "/")
	q.workload, _ = explain.ParseWorkload(message)
	switch {
	case !hasPrefix:
		q.workload = explain.Workload{Name: message}
	case q.workload.Kind != "":
	case slices.Contains([]string{"cronjob", "cronjobs", "cronjob.batch", "cj"}, prefix):
		q.workload = explain.Workload{Name: name}
	case q.Namespace != "" && q.Namespace != prefix:
		return fmt.Errorf("%s names the namespace %s, but -n is %s: write only %s, or a workload such as deploy/%[4]s", message, prefix, q.Namespace, name)
	default:
		q.Namespace = prefix
	}
	return nil
}

// Select returns the report with only the selected rows. It fails if the report is complete, and no pod and no row belongs to
// the workload.
func (q Query) Select(r model.OutsideReport) (model.OutsideReport, error) {
	callers, err := q.findCallers(r)
	r.Calls = slices.DeleteFunc(append([]model.OutsideCalls{}, r.Calls...), func(c model.OutsideCalls) bool {
		return !callers[c.Namespace+"/"+c.Caller] || q.Since > 0 && c.Open == 0 && r.Time.Sub(c.LastSeen) > q.Since
	})
	return r, err
}

// findCallers returns the selected callers as NAMESPACE/NAME. A caller can have another name than its workload, such as that
// of its ServiceAccount, so the names of the pods count too.
func (q Query) findCallers(r model.OutsideReport) (map[string]bool, error) {
	known, byName, byPod := map[string]bool{}, map[string]bool{}, map[string]bool{}
	add := func(namespace, caller, pod string) {
		known[namespace+"/"+caller] = true
		if q.pods == nil && caller == q.workload.Name {
			byName[namespace+"/"+caller] = true
		}
		if q.pods == nil && q.matchesPod(pod) || slices.Contains(q.pods, namespace+"/"+pod) {
			byPod[namespace+"/"+caller] = true
		}
	}
	for _, c := range r.Calls {
		add(c.Namespace, c.Caller, "")
	}
	for key, caller := range r.PodCallers {
		namespace, pod, _ := strings.Cut(key, "/")
		add(namespace, caller, pod)
	}
	switch {
	case q.workload.Name == "":
		return known, nil
	case len(byPod) > 0 && (len(byName) == 0 || q.workload.Kind != "" && q.workload.Kind != explain.KindService):
		return byPod, nil
	case len(byName) > 0:
		return byName, nil
	case len(ListProblems(r)) > 0: // the workload may be on a node without a report
		return byName, nil
	}
	return nil, q.newUnknownError(slices.Sorted(maps.Keys(known)))
}

// matchesPod reports whether the pod has the workload's name, with the suffixes that its controllers append.
func (q Query) matchesPod(pod string) bool {
	rest, ok := strings.CutPrefix(pod+"-", q.workload.Name+"-")
	suffixes := strings.Count(rest, "-")
	// The pods web-db-0 and web-migrate-q8z4n do not belong to web.
	first, _, _ := strings.Cut(rest, "-")
	if !ok || suffixes == 2 && !isGenerated(first) {
		return false
	}
	switch q.workload.Kind {
	case "", explain.KindService:
		return suffixes <= 2
	case explain.KindPod:
		return suffixes == 0
	case explain.KindDeployment:
		return suffixes == 2
	default:
		return suffixes == 1
	}
}

// isGenerated reports whether a suffix can be the hash of a ReplicaSet or the time of a CronJob's Job. Neither has vowels.
func isGenerated(suffix string) bool {
	return len(suffix) >= 5 && !strings.ContainsAny(suffix, "aeiouy")
}

// newUnknownError lists first the known callers that share the longest prefix with the workload.
func (q Query) newUnknownError(known []string) error {
	countShared := func(caller string) (n int) {
		_, name, _ := strings.Cut(caller, "/")
		for n < min(len(name), len(q.workload.Name)) && name[n] == q.workload.Name[n] {
			n++
		}
		return n
	}
	slices.SortStableFunc(known, func(a, b string) int { return cmp.Compare(countShared(b), countShared(a)) })
	message := fmt.Sprintf("found no mesh pod and no calls of the workload %q%s", q.workload.Name, q.formatScope())
	if len(known) > 0 {
		message += "; choose among " + text.JoinNames(known)
	}
	return errors.New(text.SanitizeLine(message))
}

func (q Query) formatScope() string {
	if q.Namespace == "" {
		return ""
	}
	return " in the namespace " + q.Namespace
}
