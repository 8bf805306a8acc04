package console

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	pagetext "github.com/portolan-mesh/portolan/scripts/harness/page"
)

// newRule returns a rule of port 80 as a registrar reports it. If header is not empty, the rule matches only that header.
func newRule(header string, backends ...model.RouteBackend) status.RouteRule {
	match := model.RouteMatch{Path: model.TextMatch{Type: model.MatchPrefix, Value: "/"}}
	if header != "" {
		match.Headers = []model.TextMatch{{Type: model.MatchExact, Name: header, Value: "1"}}
	}
	rule := status.DescribeRule(model.RoutedRule{Match: match, Rule: &model.RouteRule{Backends: backends}})
	rule.Port = 80
	return rule
}

func newBackend(key string, weight uint32) model.RouteBackend {
	namespace, name, _ := strings.Cut(key, "/")
	target := model.RouteTarget{Kind: model.KubeTarget, Service: model.ServiceKey{Namespace: namespace, Name: name}}
	return model.RouteBackend{Target: target, Port: 80, Weight: weight}
}

// newRoutedServer returns a server for the given parents, in which shop/web calls shop/v1 and, without success, shop/v2. The
// parent shop/pay has no pods.
func newRoutedServer(parents map[string][]status.RouteRule) *Server {
	var readings []reading.Reading
	for n := range uint64(2) {
		r := reading.Reading{Node: "node1", Time: time.Unix(int64(10+10*n), 0)}
		for key, pods := range map[string]int{"shop/pay": 0, "shop/v1": 1, "shop/v2": 1, "lab/v3": 1} {
			r.Services = append(r.Services, reading.Service{
				Key: key, Ports: []reading.Port{{Number: 80, Pods: pods, Ready: pods, Routed: parents[key] != nil}}, Routes: []status.RouteParent{{Rules: parents[key]}},
			})
		}
		for service, result := range map[string]string{"shop/v1": "200", "shop/v2": "500"} {
			r.Calls = append(r.Calls, traffic.Call{
				Caller: "shop/web", Service: service, Port: "80", Protocol: "http", Results: map[string]uint64{result: 20 * n},
				Durations: []traffic.Bucket{{Seconds: 0.1, Count: 20 * n}, {Seconds: 1, Count: 20 * n}},
			})
		}
		readings = append(readings, r)
	}
	return newTestServer(readings...)
}

// A backend's card is attached to its parent's card, and states its share.
func TestBackendsOnMap(t *testing.T) {
	t.Parallel()
	v1, v2, missing, subset := newBackend("shop/v1", 9), newBackend("shop/v2", 1), newBackend("shop/typo", 1), newBackend("shop/v1", 1)
	missing.Problem, subset.Selector = "no such Service", map[string]string{"version": "b"}
	card := regexp.MustCompile(`(?s)<a class="card [^>]*data-top="(\d+)" data-card="(\d+)".*?</a>`)
	for name, tt := range map[string]struct {
		parents map[string][]status.RouteRule
		want    string // "+" starts an attached card, and "|" another card
	}{
		"parent without pods": {
			map[string][]status.RouteRule{"shop/pay": {newRule("", v1, v2)}},
			"| pay routed + v1 90% of pay:80 + v2 10% of pay:80 | web",
		},
		"parent that is its own backend": {
			map[string][]status.RouteRule{"shop/v1": {newRule("", v1, v2)}},
			"| v1 90% of v1:80 + v2 10% of v1:80 | web",
		},
		"header": {
			map[string][]status.RouteRule{"shop/pay": {newRule("x-new", v2), newRule("", v1)}},
			`| pay routed + v1 100% of pay:80 if no other rule matches + v2 100% of pay:80 if header x-new "1" | web`,
		},
		"uncalled backend in another namespace": {
			map[string][]status.RouteRule{"shop/v1": {newRule("", v1, newBackend("lab/v3", 0))}},
			"| v1 100% of v1:80 + lab/v3 0% of shop/v1:80 | v2 | web",
		},
		"two parents": {
			map[string][]status.RouteRule{"shop/pay": {newRule("", v2)}, "shop/v1": {newRule("", v1, v2)}},
			"| pay 100% to v2 routed | v1 90% of v1:80 10% to v2 | v2 100% of pay:80 10% of v1:80 | web",
		},
		"missing backend": {
			map[string][]status.RouteRule{"shop/v1": {newRule("", v1, missing)}},
			"| v1 90% of v1:80 + typo 10% of v1:80 cannot serve requests | v2 | web",
		},
		"subset":   {map[string][]status.RouteRule{"shop/v1": {newRule("", v1, subset)}}, "| v1 90% of v1:80 10% to version=b | v2 | web"},
		"no split": {map[string][]status.RouteRule{"shop/v1": {newRule("", v1)}}, "| v1 | v2 | web"},
		"many rules": {
			map[string][]status.RouteRule{"shop/v1": {newRule("", v2, v2, v2, v2, v2)}},
			"| v1 + v2" + strings.Repeat(" 20% of v1:80", maxShares) + " 1 more share | web",
		},
	} {
		_, body := getPage(t, newRoutedServer(tt.parents), "/")
		var cards []string
		for _, m := range card.FindAllStringSubmatch(body, -1) {
			cards = append(cards, map[bool]string{true: "|", false: "+"}[m[1] == m[2]], pagetext.ExtractText(m[0]))
		}
		got := strings.NewReplacer(" 80 1/1 ready", "", " 80 routed", " routed").Replace(strings.Join(cards, " "))
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// The pages of a parent and of its backends show the calls to all backends, with their latency, and which backend fails.
func TestPageOfParent(t *testing.T) {
	t.Parallel()
	s := newRoutedServer(map[string][]status.RouteRule{"shop/pay": {newRule("", newBackend("shop/v1", 9), newBackend("shop/v2", 1))}})
	for _, name := range []string{"shop/pay", "shop/v1"} {
		checkText(t, s, "/service?name="+name, "2.0/s · 95 ms from web", "100% failed from web", "v2 10% of pay:80", "failing shop/web → shop/v2:80")
	}
}

// A backend is marked, and listed on its parent's page, even if retries hide its failures from its edges.
func TestHiddenFailuresOnMap(t *testing.T) {
	t.Parallel()
	first, second := readCanary(1, 10), readCanary(2, 10)
	second.Services[len(second.Services)-1].Routes[0].Rules[0].Backends = newRule("", newBackend("shop/cart", 1)).Backends
	s := newTestServer(first, second)
	checkText(t, s, "/service?name=shop/front", "cart 100% of front:80", "retried shop/cart:80")
	if _, body := getPage(t, s, "/service?name=shop/front"); !regexp.MustCompile(`class="card failing"[^>]*><title>shop/cart:80: this backend fails`).MatchString(body) {
		t.Errorf("the backend is not marked:\n%s", body)
	}
}

// The tiles of a parent include its backends, and count each routed request once. Those of a backend have only its own calls.
func TestTilesOfParent(t *testing.T) {
	t.Parallel()
	s := newRoutedServer(map[string][]status.RouteRule{"shop/pay": {newRule("", newBackend("shop/v1", 9), newBackend("shop/v2", 1))}})
	checkText(t, s, "/service?name=shop/pay", "Calls 4.0/s Failed 50% Latency, p95 95 ms")
	checkText(t, s, "/service?name=shop/v1", "Calls 2.0/s Failed 0")

	read := func(n uint64) reading.Reading {
		r := readCanary(n, 0)
		r.Services[len(r.Services)-1].Routes[0].Rules[0].Backends = newRule("", newBackend("shop/v1", 1)).Backends
		unmatched := r.Calls[len(r.Calls)-1]
		routed := traffic.Call{Flow: unmatched.Flow, Results: map[string]uint64{"200": 10 * n}}
		routed.Service = "shop/v1"
		r.Calls, r.Refusals, r.Forwarded = []traffic.Call{unmatched, routed}, nil, []traffic.Forward{{Flow: unmatched.Flow, Count: 10 * n}}
		return r
	}
	for _, path := range []string{"/", "/service?name=shop/front"} {
		checkText(t, newTestServer(read(1), read(2)), path, "Calls 2.0/s Failed 50%")
	}
}

// A backend that many routes share, such as an error page, does not fill the map with their parents.
func TestSharedBackend(t *testing.T) {
	t.Parallel()
	read := func(n uint64) reading.Reading {
		flow := traffic.Flow{Caller: "shop/web", Service: "shop/errors", Port: "80", Protocol: "http"}
		r := reading.Reading{
			Node: "node1", Time: time.Unix(int64(10*n), 0),
			Calls: []traffic.Call{{Flow: flow, Results: map[string]uint64{"200": n}}},
		}
		for i := range 100 {
			rules := []status.RouteRule{newRule("", newBackend("shop/errors", 1))}
			r.Services = append(r.Services, reading.Service{Key: nameService(50 + i), Routes: []status.RouteParent{{Rules: rules}}})
		}
		return r
	}
	if _, body := getPage(t, newTestServer(read(1), read(2)), "/?namespace=shop"); strings.Count(body, `<a class="card `) != 2 {
		t.Errorf("the map has %d cards", strings.Count(body, `<a class="card `))
	}
}
