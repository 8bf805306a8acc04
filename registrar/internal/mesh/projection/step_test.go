package projection

import (
	"slices"
	"testing"
)

// changeDefault returns an engine whose service is about to change its default port
// from 8080 to 9090, because two pods of the new version outvote one of the old.
func changeDefault(t *testing.T) *Engine {
	t.Helper()
	e := newEngine(t, testConfig(), newPod("a", "default/s", "10.0.0.1", "8080*+ 9090+"), newPod("b", "default/s", "10.0.0.2", "8080*+ 9090+"))
	upsertPods(t, e, newPod("b", "default/s", "10.0.0.2", "8080+ 9090*+"), newPod("c", "default/s", "10.0.0.3", "8080+ 9090*+"))
	return e
}

// The default port changes in three steps, each after the previous one is acknowledged.
// The test checks the routes and clusters of each step, and what it awaits.
func TestDefaultChange(t *testing.T) {
	t.Parallel()
	const svc, f = "default/s", "s.aether.internal"
	e := changeDefault(t)
	split := []string{
		"s s.default -> s:9090", "s:8080 s.default:8080 -> s:8080", "s:9090 s.default:9090 -> s:9090", "s:* s.default:* -> refuse",
	}
	for _, want := range []struct {
		step            Step
		committed       uint16
		hosts, clusters []string
		await           []Await
		retired         []string
	}{
		{
			step: Splitting, committed: 8080, hosts: split,
			clusters: []string{"s 8080 http: a b c", "s:8080 8080 http: a b c", "s:9090 9090 http: a b c"},
			await:    []Await{{Kind: AwaitRoutes}},
		},
		{
			step: Moving, committed: 9090, hosts: split,
			clusters: []string{"s 9090 http: a b c", "s:8080 8080 http: a b c", "s:9090 9090 http: a b c"},
			await: []Await{
				{Kind: AwaitCluster, Name: f},
				{Kind: AwaitEndpoints, Name: f},
				{Kind: AwaitCluster, Name: "s.default.aether.internal"},
				{Kind: AwaitEndpoints, Name: "s.default.aether.internal"},
			},
		},
		{
			step: Joining, committed: 9090,
			hosts:    []string{"s s:9090 s.default s.default:9090 -> s", "s:8080 s.default:8080 -> s:8080", "s:* s.default:* -> refuse"},
			clusters: []string{"s 9090 http: a b c", "s:8080 8080 http: a b c", "s:9090 9090 http: a b c"},
			await:    []Await{{Kind: AwaitRoutes}},
		},
		{
			step: Settled, committed: 9090,
			hosts:    []string{"s s:9090 s.default s.default:9090 -> s", "s:8080 s.default:8080 -> s:8080", "s:* s.default:* -> refuse"},
			clusters: []string{"s 9090 http: a b c", "s:8080 8080 http: a b c"},
			retired:  []string{f + ":9090", "s.default.aether.internal:9090"},
		},
	} {
		changes := e.TakeDirty()
		if len(changes) != 1 || !changes[0].Shape || !changes[0].Entry {
			t.Errorf("%s: changes %+v", want.step, changes)
		}
		v := mustView(t, e, svc)
		checkEqual(t, "step", v.Step.String(), want.step.String())
		checkEqual(t, "default", v.Default, 9090)
		checkEqual(t, "committed", v.Committed, want.committed)
		checkEqual(t, "hosts", formatHosts(v), want.hosts)
		checkEqual(t, "clusters", formatClusters(v), want.clusters)
		checkEqual(t, "await", v.Await, want.await)
		checkEqual(t, "retired", v.Retired, want.retired)
		checkReferences(t, e)
		if want.step != Settled {
			advanceStep(t, e, svc)
		}
	}
	if e.Advance(parseKey(svc), mustView(t, e, svc).Token) {
		t.Error("a settled service advances")
	}
	// The explicit name of the new default port is not a cluster any more, even if
	// Envoy asks again.
	if a := e.Resolve(f + ":9090"); a.Kind != Refused || a.Service != parseKey(svc) {
		t.Errorf("retired name: %+v", a)
	}
	// An Envoy that only lost its stream asks again for all names that it
	// ever asked for.
	e.Forget(f + ":9090")
	if a := e.Resolve(f + ":9090"); a.Kind != Refused {
		t.Errorf("retired name on a new stream: %+v", a)
	}
	// It is a cluster again when the default port changes back, and the other
	// name is retired.
	upsertPods(t, e, newPod("b", svc, "10.0.0.2", "8080*+ 9090+"))
	advanceAll(e)
	v := mustView(t, e, svc)
	checkEqual(t, "back", formatClusters(v), []string{"s 8080 http: a b c", "s:9090 9090 http: a b c"})
	checkEqual(t, "retired", v.Retired, []string{f + ":8080", "s.default.aether.internal:8080"})
}

// While Splitting, cluster F keeps the old port for retries. Every other way to call without a port has the new one, even if
// the default port changes again.
func TestSplittingDoesNotDelayDefault(t *testing.T) {
	t.Parallel()
	const svc, f = "default/s", "s.aether.internal"
	e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "7000+ 8080*+ 9090+"))
	names := []string{f + "?pod=a", backendPrefix + f, "http://" + mustView(t, e, svc).VIP4.String() + ":80"}
	for _, name := range names {
		checkEqual(t, name+" at first", e.Resolve(name).Cluster.ID.Port, 8080)
	}
	for _, next := range []struct {
		ports string
		want  uint16
	}{{"7000+ 8080+ 9090*+", 9090}, {"7000*+ 8080+ 9090+", 7000}, {"7000+ 8080*+ 9090+", 8080}} {
		e.TakeDirty()
		upsertPods(t, e, newPod("a", svc, "10.0.0.1", next.ports))
		if changes := e.TakeDirty(); len(changes) != 1 || !changes[0].Clusters || !slices.Contains(changes[0].Ports, next.want) {
			t.Errorf("default port %d: changes %+v", next.want, changes)
		}
		v := mustView(t, e, svc)
		checkEqual(t, "step", v.Step, Splitting)
		checkEqual(t, "cluster F", e.Resolve(f).Cluster.ID.Port, 8080)
		routed, _ := v.Route(0)
		checkEqual(t, "the hostname", routed.Name, f+":"+portText(next.want))
		for _, name := range names {
			checkEqual(t, name, e.Resolve(name).Cluster.ID.Port, next.want)
		}
	}
}

// The steps also work without an Envoy: the publisher advances immediately, and the result is the same as for a new
// service with that default port, except for the retired name.
func TestDefaultChangeMatchesNewService(t *testing.T) {
	t.Parallel()
	e := changeDefault(t)
	advanceAll(e)
	born := newEngine(t, testConfig(), newPod("a", "default/s", "10.0.0.1", "8080*+ 9090+"),
		newPod("b", "default/s", "10.0.0.2", "8080+ 9090*+"), newPod("c", "default/s", "10.0.0.3", "8080+ 9090*+"))
	got, want := mustView(t, e, "default/s"), mustView(t, born, "default/s")
	got.Retired, got.Token, want.Token = nil, 0, 0
	checkEqual(t, "view", got, want)
}

// The token of a step that was replaced has no effect: the acknowledgement of an older state cannot advance a newer
// state.
func TestStaleToken(t *testing.T) {
	t.Parallel()
	const svc = "default/s"
	e := changeDefault(t)
	first := mustView(t, e, svc)
	if e.Advance(parseKey("default/other"), first.Token) || e.Advance(parseKey(svc), first.Token+1) {
		t.Error("an unknown token advances")
	}
	// The pods of the old version are deleted and the new default port is tcp: the routes
	// of Splitting differ.
	upsertPods(t, e, newPod("a", svc, "10.0.0.1", "9090=tcp*+"), newPod("b", svc, "10.0.0.2", "9090=tcp*+"), newPod("c", svc, "10.0.0.3", "9090=tcp*+"))
	if e.Advance(parseKey(svc), first.Token) {
		t.Error("the token of a replaced step advances")
	}
	v := mustView(t, e, svc)
	checkEqual(t, "hosts", formatHosts(v), []string{"s s.default -> refuse", "s:* s.default:* -> refuse"})
	advanceStep(t, e, svc)
	v = mustView(t, e, svc)
	if v.Step != Settled || v.Committed != 0 || v.Default != 9090 {
		t.Errorf("step %s, committed %d, default %d", v.Step, v.Committed, v.Default)
	}
}

// If the default port changes again during the change, from any step and to any kind of port, the service ends up
// with the right port, and no step in between routes an explicit port to cluster F before that cluster has its
// committed port.
func TestDefaultChangesAgain(t *testing.T) {
	t.Parallel()
	const svc = "default/s"
	ports := map[string]string{
		"8080": "5432=tcp+ 7000+ 8080*+ 9090+", "9090": "5432=tcp+ 7000+ 8080+ 9090*+",
		"7000": "5432=tcp+ 7000*+ 8080+ 9090+", "tcp": "5432=tcp*+ 7000+ 8080+ 9090+",
	}
	committed := map[string]uint16{"8080": 8080, "9090": 9090, "7000": 7000, "tcp": 0}
	for from := range ports {
		for to := range ports {
			for again := range ports {
				for steps := range 4 {
					e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", ports[from]))
					upsertPods(t, e, newPod("a", svc, "10.0.0.1", ports[to]))
					for range steps {
						if v := mustView(t, e, svc); v.Step != Settled {
							advanceStep(t, e, svc)
						}
					}
					upsertPods(t, e, newPod("a", svc, "10.0.0.1", ports[again]))
					for range 10 {
						v := mustView(t, e, svc)
						if v.Step == Settled {
							break
						}
						checkReferences(t, e)
						advanceStep(t, e, svc)
					}
					v := mustView(t, e, svc)
					if v.Step != Settled || v.Committed != committed[again] {
						t.Fatalf("%s, %s, after %d steps %s: %s with %d", from, to, steps, again, v.Step, v.Committed)
					}
					for _, c := range v.Clusters {
						if c.Name == "s.aether.internal:"+again || slices.Contains(v.Retired, c.Name) {
							t.Fatalf("%s, %s, after %d steps %s: cluster %s at rest", from, to, steps, again, c.Name)
						}
					}
				}
			}
		}
	}
}

// If the new default port is not an HTTP port, portless requests are refused before
// the cluster is removed. In the reverse change the cluster is sent first.
func TestDefaultBecomesTCPAndBack(t *testing.T) {
	t.Parallel()
	const svc = "default/s"
	e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "5432=tcp+ 8080*+"))
	upsertPods(t, e, newPod("a", svc, "10.0.0.1", "5432=tcp*+ 8080+"))
	v := mustView(t, e, svc)
	checkEqual(t, "splitting", formatHosts(v), []string{"s s.default -> refuse", "s:8080 s.default:8080 -> s:8080", "s:* s.default:* -> refuse"})
	checkEqual(t, "the cluster stays until the routes are without it", formatClusters(v)[0], "s 8080 http: a")
	advanceStep(t, e, svc)
	v = mustView(t, e, svc)
	checkEqual(t, "settled", formatClusters(v)[0], "s:8080 8080 http: a")
	checkEqual(t, "step", v.Step, Settled)
	if a := e.Resolve("s.aether.internal"); a.Kind != Tombstone {
		t.Errorf("portless: %s", a.Kind)
	}
	upsertPods(t, e, newPod("a", svc, "10.0.0.1", "5432=tcp+ 8080*+"))
	v = mustView(t, e, svc)
	checkEqual(t, "step", v.Step, Moving)
	checkEqual(t, "hosts", formatHosts(v), []string{"s s.default -> s:8080", "s:8080 s.default:8080 -> s:8080", "s:* s.default:* -> refuse"})
	advanceAll(e)
	checkEqual(t, "back", formatClusters(mustView(t, e, svc))[0], "s 8080 http: a")
	checkEqual(t, "retired", mustView(t, e, svc).Retired, []string{"s.aether.internal:8080", "s.default.aether.internal:8080"})
}

// When the last pod with the old default port is deleted, that port is refused, and
// cluster F keeps its port, without endpoints, until the routes are split.
func TestDefaultPortVanishes(t *testing.T) {
	t.Parallel()
	const svc = "default/s"
	e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "8080=h2*+"))
	upsertPods(t, e, newPod("a", svc, "10.0.0.1", "9090*+"))
	v := mustView(t, e, svc)
	checkEqual(t, "hosts", formatHosts(v), []string{"s s.default -> s:9090", "s:9090 s.default:9090 -> s:9090", "s:* s.default:* -> refuse"})
	checkEqual(t, "clusters", formatClusters(v), []string{"s 8080 h2:", "s:9090 9090 http: a"})
	advanceAll(e)
	v = mustView(t, e, svc)
	checkEqual(t, "at rest", formatHosts(v), []string{"s s:9090 s.default s.default:9090 -> s", "s:* s.default:* -> refuse"})
	checkEqual(t, "at rest", formatClusters(v), []string{"s 9090 http: a"})
	if a := e.Resolve("s.aether.internal:8080"); a.Kind != Tombstone {
		t.Errorf("the old port: %s", a.Kind)
	}
}

// While cluster F is not acknowledged, its port in Envoy is unknown. A change to
// another HTTP port changes the cluster and awaits it again; a change to a tcp port
// waits until the cluster is acknowledged.
func TestDefaultChangesWhileMoving(t *testing.T) {
	t.Parallel()
	const svc = "default/s"
	at := func(ports string) []View {
		e := newEngine(t, testConfig(), newPod("a", svc, "10.0.0.1", "5432=tcp+ 7000+ 8080*+ 9090+"))
		upsertPods(t, e, newPod("a", svc, "10.0.0.1", "5432=tcp+ 7000+ 8080+ 9090*+"))
		advanceStep(t, e, svc)
		views := []View{mustView(t, e, svc)}
		upsertPods(t, e, newPod("a", svc, "10.0.0.1", ports))
		views = append(views, mustView(t, e, svc))
		advanceStep(t, e, svc)
		return append(views, mustView(t, e, svc))
	}
	v := at("5432=tcp+ 7000*+ 8080+ 9090+")
	if v[1].Step != Moving || v[1].Committed != 7000 || v[1].Token == v[0].Token || v[2].Step != Joining {
		t.Errorf("another HTTP port: %s with %d, then %s", v[1].Step, v[1].Committed, v[2].Step)
	}
	v = at("5432=tcp*+ 7000+ 8080+ 9090+")
	if v[1].Step != Moving || v[1].Committed != 9090 || v[1].Token != v[0].Token || v[2].Step != Splitting || v[2].VirtualHosts[0].Cluster != "" {
		t.Errorf("a tcp port: %s with %d, then %s", v[1].Step, v[1].Committed, v[2].Step)
	}
}

// The names that status shows.
func TestStrings(t *testing.T) {
	t.Parallel()
	var got []string
	for s := Settled; s <= lastStep+1; s++ {
		got = append(got, s.String())
	}
	checkEqual(t, "steps", got, []string{"settled", "splitting", "moving", "joining", "releasing", "claiming", "renaming", "leaving", "unknown"})
	checkEqual(t, "answers", []string{Refused.String(), Tombstone.String(), Real.String()}, []string{"refused", "tombstone", "real"})
}
