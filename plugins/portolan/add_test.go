package main

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/version"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/api/cni/v1/cnitest"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/testdata"
)

// ADD of a pod of the mesh sends everything about the pod to the registrar, pins the
// namespace, captures its traffic and returns the result. DEL undoes all of it.
func TestAddDel(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod, rt := n.mustAdd("c1", joins)
	pinPath := filepath.Join(n.netnsDir, "c1-eth0")
	want := &cniv1.AddRequest{
		Attachment: &cniv1.Attachment{ContainerId: "c1", Ifname: "eth0"}, Network: "net", Netns: pinPath, RuntimeNetns: pod.Path,
		Addresses: []string{"10.0.0.2"}, DnsServers: []string{"10.96.0.10"}, Annotations: joins, AnnotationsKnown: true,
		CniArgs: map[string]string{"K8S_POD_NAMESPACE": "shop", "K8S_POD_NAME": "web-0", "K8S_POD_UID": "uid-0"},
	}
	if d := cmp.Diff([]*cniv1.AddRequest{want}, cnitest.RequestsOf[*cniv1.AddRequest](n.registrar), protocmp.Transform()); d != "" {
		t.Errorf("requests (-want +got):\n%s", d)
	}
	n.wantFiles(n.netnsDir, "c1-eth0", "c1-eth0.attached.json")
	n.wantFiles(n.spoolDir)
	n.wantPinned("c1", pod)
	if info, err := os.Stat(n.netnsDir); err != nil || info.Mode().Perm() != 0o711 {
		t.Errorf("pin directory: %v, %v, want mode 0711: Envoy's uid passes through", info, err)
	}
	if d := cmp.Diff(want, n.readNote(n.netnsDir, "c1-eth0.attached.json").GetAttached(), protocmp.Transform()); d != "" {
		t.Errorf("note (-want +got):\n%s", d)
	}
	cfg, err := capture.FromProto(meshedResponse().GetCapture())
	if err != nil {
		t.Fatal(err)
	}
	if err := capture.Verify(pinPath, cfg); err != nil {
		t.Error(err)
	}
	// The runtime may repeat ADD without a DEL in between.
	if _, err := n.add(rt); err != nil {
		t.Errorf("ADD again: %v", err)
	}
	n.wantPinned("c1", pod)
	if err := n.del(rt); err != nil {
		t.Fatal(err)
	}
	n.releasePin("c1")
	n.wantNothing(pod)
	if got := cnitest.RequestsOf[*cniv1.DelRequest](n.registrar); len(got) != 1 || got[0].GetNetwork() != "net" || got[0].GetAttachment().GetContainerId() != "c1" {
		t.Errorf("DEL sent %v", got)
	}
}

// The result of the plugins before us comes out of the chain unchanged, at the
// configuration's version. An unknown version is code 1.
func TestVersionMatrix(t *testing.T) {
	t.Parallel()
	for _, v := range []string{"0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"} {
		for name, annotations := range map[string]map[string]string{"meshed": joins, "passed through": out} {
			t.Run(v+" "+name, func(t *testing.T) {
				golden, err := testdata.CNI.ReadFile("cni/result-" + v + ".json")
				if err != nil {
					t.Fatal(err)
				}
				n := newNode(t, meshEveryPod())
				n.version, n.result = v, string(golden)
				// Alone: with all fields, including unknown ones.
				pod := newPod(t)
				stdout, code := n.runPlugin(commandEnv("ADD", "c0", pod.Path), n.addStdin(annotations))
				if d := cmp.Diff(asJSON(t, n.result), asJSON(t, stdout)); code != 0 || d != "" {
					t.Errorf("exit code %d, result (-want +got):\n%s", code, d)
				}
				// In the chain: with the fields that the library knows.
				result, err := n.add(sandboxOf("c1", pod.Path, annotations))
				if err != nil {
					t.Fatal(err)
				}
				if result.Version() != v {
					t.Errorf("the chain's result has version %s", result.Version())
				}
				got, err := json.Marshal(result)
				if err != nil {
					t.Fatal(err)
				}
				if d := cmp.Diff(stripUnknownFields(t, n.result), stripUnknownFields(t, string(got))); d != "" {
					t.Errorf("result of the chain (-want +got):\n%s", d)
				}
			})
		}
	}
	n := newNode(t, meshEveryPod())
	for _, v := range []string{"9.9.9", "0.2.0", "0.1.0", ""} {
		n.version = v
		stdout, code := n.runPlugin(commandEnv("ADD", "c1", "/x"), n.addStdin(joins))
		if code != 1 {
			t.Errorf("version %q: exit code %d", v, code)
		}
		wantDocument(t, stdout, types.ErrIncompatibleCNIVersion, "incompatible CNI versions")
	}
	info, err := n.cniConfig().GetVersionInfo(t.Context(), "portolan")
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff([]string{"0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"}, info.SupportedVersions()); d != "" {
		t.Errorf("VERSION (-want +got):\n%s", d)
	}
	if ok, _ := version.GreaterThanOrEqualTo(info.SupportedVersions()[4], version.Current()); !ok {
		t.Errorf("the library supports %s, we do not", version.Current())
	}
}

func asJSON(t *testing.T, text string) any {
	t.Helper()
	var v any
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return v
}

// stripUnknownFields strips the invented fields of the golden results, which libcni drops
// between two plugins.
func stripUnknownFields(t *testing.T, text string) any {
	t.Helper()
	v, ok := asJSON(t, text).(map[string]any)
	if !ok {
		t.Fatalf("%s is no object", text)
	}
	delete(v, "example.com/extra")
	for _, list := range []string{"ips", "interfaces"} {
		for _, e := range v[list].([]any) {
			delete(e.(map[string]any), "note")
			delete(e.(map[string]any), "vendor")
		}
	}
	return v
}

// While the registrar is unavailable, ADD of a pod that opts in fails in time with code 11
// and the fix. Any other pod starts unmeshed and leaves a note. For bypassed pods the
// registrar is not called. No case leaves anything half done.
func TestFailPolicy(t *testing.T) {
	unavailable := map[string]struct {
		prepare func(n *node)
		text    string
	}{
		"no socket": {func(n *node) { n.shortenTimeout() }, "registrar is unavailable: nothing listens at "},
		"hung":      {func(n *node) { n.shortenTimeout(); n.startHungRegistrar() }, "did not respond in time"},
		"not ready": {func(n *node) {
			n.registrar = cnitest.StartAt(n.t, n.socket, failEveryAdd(status.Error(codes.Unavailable, "Envoy is not connected: wait for DaemonSet portolan-dataplane")))
		}, "Envoy is not connected: wait for DaemonSet portolan-dataplane"},
		"broken": {func(n *node) {
			n.registrar = cnitest.StartAt(n.t, n.socket, failEveryAdd(status.Error(codes.Internal, "disk full")))
		}, " failed: check the log"},
	}
	for name, a := range unavailable {
		for pod, annotations := range map[string]map[string]string{
			"opts in": joins, "no opt-in": plain, "annotations unknown": nil, "opts out": out, "bypassed": joins,
		} {
			t.Run(name+", "+pod, func(t *testing.T) {
				t.Parallel()
				n := newNodeWithout(t)
				a.prepare(n)
				netns := newPod(t)
				rt := sandboxOf("c1", netns.Path, annotations)
				if pod == "bypassed" {
					rt.Args[1][1] = "portolan-system"
				}
				_, err := n.add(rt)
				n.wantFiles(n.netnsDir)
				if netns.HasTable(t, "inet portolan") {
					t.Error("captured")
				}
				switch pod {
				case "opts in":
					wantCode(t, err, types.ErrTryAgainLater, a.text)
				case "no opt-in", "annotations unknown":
					if err != nil {
						t.Fatalf("does not start: %v", err)
					}
					note := n.readNote(n.spoolDir, "c1-eth0.unmeshed.json").GetUnmeshed()
					if note.GetNetns() != netns.Path || note.GetAnnotationsKnown() != (annotations != nil) || note.GetCniArgs()["K8S_POD_NAME"] != "web-0" {
						t.Errorf("note = %v", note)
					}
				default:
					if err != nil {
						t.Fatalf("does not start: %v", err)
					}
					n.wantFiles(n.spoolDir)
					if n.registrar != nil && len(n.registrar.Requests()) != 0 {
						t.Errorf("the registrar was called: %v", n.registrar.Requests())
					}
				}
			})
		}
	}
}

// A registrar that is replaced during an ADD does not fail it: the next one attaches the pod. A
// pod that need not join starts without waiting, unless it was decided that it joins.
func TestAddWaitsForNextRegistrar(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		annotations map[string]string
		decided     bool
		meshed      bool
	}{
		"opts in":               {joins, false, true},
		"opts in, decided":      {joins, true, true},
		"joins by label":        {plain, true, true},
		"not known if it joins": {plain, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			called := make(chan struct{})
			n := newNode(t, cnitest.Behavior{Add: func(ctx context.Context, _ *cniv1.AddRequest, send func(*cniv1.AddResponse) error) error {
				if tc.decided {
					if err := send(meshedResponse()); err != nil {
						return err
					}
				}
				close(called)
				<-ctx.Done()
				return ctx.Err()
			}})
			pod := newPod(t)
			done := make(chan error, 1)
			go func() {
				_, err := n.add(sandboxOf("c1", pod.Path, tc.annotations))
				done <- err
			}()
			<-called
			for tc.decided && !pod.HasTable(t, "inet portolan") { // the plugin has read the decision
				continue
			}
			n.registrar.Stop()
			next := cnitest.StartAt(t, n.socket, meshEveryPod())
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			if got := len(cnitest.RequestsOf[*cniv1.AddRequest](next)); (got == 1) != tc.meshed || pod.HasTable(t, "inet portolan") != tc.meshed {
				t.Errorf("the next registrar received %d ADDs; captured: %t", got, pod.HasTable(t, "inet portolan"))
			}
		})
	}
}

// The registrar learns whether the runtime passes annotations: some, none, or not at all.
func TestAnnotationsKnown(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		runtimeConfig any
		known         bool
		asked         bool
	}{
		"no runtimeConfig":    {nil, false, true},
		"empty runtimeConfig": {map[string]any{}, false, true},
		"null":                {map[string]any{"io.kubernetes.cri.pod-annotations": nil}, false, true},
		"no annotation":       {map[string]any{"io.kubernetes.cri.pod-annotations": map[string]string{}}, true, true},
		"opts out":            {map[string]any{"io.kubernetes.cri.pod-annotations": out}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, cnitest.Behavior{})
			netns := newPod(t)
			stdout, code := n.runPlugin(commandEnv("ADD", "c1", netns.Path), n.buildStdin(map[string]any{
				"prevResult": json.RawMessage(n.result), "runtimeConfig": tc.runtimeConfig,
			}))
			if d := cmp.Diff(asJSON(t, n.result), asJSON(t, stdout)); code != 0 || d != "" {
				t.Errorf("exit code %d, result (-want +got):\n%s", code, d)
			}
			got := cnitest.RequestsOf[*cniv1.AddRequest](n.registrar)
			if (len(got) == 1) != tc.asked || tc.asked && got[0].GetAnnotationsKnown() != tc.known {
				t.Errorf("the registrar received %v", got)
			}
			n.wantNothing(netns) // a pod outside the mesh is not captured
		})
	}
}

// The registrar receives the content of the pod's resolv.conf, up to the limits of a
// message.
func TestAddPassesDNS(t *testing.T) {
	t.Parallel()
	servers, searches := slices.Repeat([]string{"10.96.0.10"}, 20), slices.Repeat([]string{"a.test"}, 40)
	for name, tc := range map[string]struct {
		runtimeConfig any
		want          *cniv1.DNSConfig
	}{
		"not passed": {map[string]any{}, nil},
		"passed": {
			map[string]any{"dns": map[string]any{"Servers": []string{"10.96.0.10", "127.0.0.1"}, "Searches": []string{strings.Repeat("a", 254), "a.test"}}},
			&cniv1.DNSConfig{Servers: []string{"10.96.0.10", "127.0.0.1"}, Searches: []string{"a.test"}},
		},
		"too much": {
			map[string]any{"dns": map[string]any{"servers": servers, "searches": searches}},
			&cniv1.DNSConfig{Servers: servers[:16], Searches: searches[:32]},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, cnitest.Behavior{})
			if _, code := n.runPlugin(commandEnv("ADD", "c1", newPod(t).Path), n.buildStdin(map[string]any{
				"prevResult": json.RawMessage(n.result), "runtimeConfig": tc.runtimeConfig,
			})); code != 0 {
				t.Fatalf("exit code %d", code)
			}
			got := cnitest.RequestsOf[*cniv1.AddRequest](n.registrar)
			if len(got) != 1 {
				t.Fatalf("the registrar received %v", got)
			}
			if d := cmp.Diff(tc.want, got[0].GetDnsConfig(), protocmp.Transform()); d != "" {
				t.Errorf("the registrar received (-want +got):\n%s", d)
			}
		})
	}
}

// ADD returns only after the registrar has confirmed the listeners.
func TestAddWaitsForListeners(t *testing.T) {
	t.Parallel()
	const proof = 200 * time.Millisecond
	var proven atomic.Bool
	n := newNode(t, cnitest.Behavior{Add: func(ctx context.Context, _ *cniv1.AddRequest, send func(*cniv1.AddResponse) error) error {
		if err := send(meshedResponse()); err != nil {
			return err
		}
		select {
		case <-time.After(proof):
			proven.Store(true)
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}})
	n.mustAdd("c1", joins)
	if !proven.Load() {
		t.Error("ADD returned before the proof")
	}
}

// DNS is redirected when ADD returns, and not only once the mesh DNS refreshes the
// redirection: the first query of an application must reach the mesh DNS.
func TestAddRedirectsDNS(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	pod, _ := n.mustAdd("c1", joins)
	if got := pod.Exec(t, "nft", "list", "set", "inet", "portolan", "alive"); !strings.Contains(got, "elements = { 53 ") {
		t.Errorf("DNS is not redirected:\n%s", got)
	}
}

// slowProof gives a plugin a clock on which the confirmation takes the time that the test sets.
type slowProof struct {
	netnsCapture
	now       time.Time
	took      time.Duration
	redirects int
}

func (s *slowProof) Start(string, capture.Config) error {
	s.now = s.now.Add(s.took)
	return nil
}

func (s *slowProof) RedirectDNS(string) error {
	s.redirects++
	return nil
}

// After a slow confirmation, the initial redirection may expire before the mesh DNS refreshes it, so ADD redirects
// DNS again.
func TestAddRedirectsDNSAgain(t *testing.T) {
	t.Parallel()
	for took, want := range map[time.Duration]int{time.Second: 0, 3 * time.Second: 1} {
		n := newNode(t, meshEveryPod())
		pod := newPod(t)
		slow := &slowProof{now: time.Now(), took: took}
		p := &plugin{log: slog.New(slog.DiscardHandler), capture: slow, now: func() time.Time { return slow.now }}
		if err := p.add(&skel.CmdArgs{ContainerID: "c1", IfName: "eth0", Netns: pod.Path, StdinData: []byte(n.addStdin(joins))}); err != nil {
			t.Fatal(err)
		}
		if slow.redirects != want {
			t.Errorf("after %v: redirected %d times more, want %d", took, slow.redirects, want)
		}
	}
}

// After any error that follows the decision, ADD fails with its code and undoes everything:
// capture, registration, pin and note.
func TestAddUndoes(t *testing.T) {
	after := func(err error) cnitest.Behavior {
		return cnitest.Behavior{Add: func(ctx context.Context, _ *cniv1.AddRequest, send func(*cniv1.AddResponse) error) error {
			if e := send(meshedResponse()); e != nil {
				return e
			}
			if err == nil {
				<-ctx.Done()
				return ctx.Err()
			}
			return err
		}}
	}
	badCapture := cnitest.Behavior{Add: func(_ context.Context, _ *cniv1.AddRequest, send func(*cniv1.AddResponse) error) error {
		return send(&cniv1.AddResponse{Meshed: true, Capture: &cniv1.Capture{}})
	}}
	for _, tc := range []struct {
		name        string
		behavior    cnitest.Behavior
		annotations map[string]string
		code        uint
		text        string
	}{
		{"not proven", after(status.Error(codes.Unavailable, "listener 15002 is not proven in c1")), joins, 11, "listener 15002 is not proven in c1"},
		{"not proven, opted in by its namespace", after(status.Error(codes.Unavailable, "secret is not acknowledged")), plain, 11, "secret is not acknowledged"},
		{"never proven", after(nil), joins, 11, "did not respond in time"},
		{"bad annotation", failEveryAdd(status.Error(codes.InvalidArgument, "endpoint.aether.io/port=\"0\": not 1-65535; write a port\nand more")), joins, 102, `endpoint.aether.io/port="0": not 1-65535; write a port`},
		{"bad annotation, opted in by its namespace", failEveryAdd(status.Error(codes.InvalidArgument, "x=y: bad")), plain, 102, "x=y: bad"},
		{"refused", failEveryAdd(status.Error(codes.FailedPrecondition, "owned by another")), nil, 103, "owned by another"},
		{"kernel", failEveryAdd(status.Error(codes.Unimplemented, "kernel lacks nft redirect")), joins, 104, "kernel lacks nft redirect"},
		{"unusable capture", badCapture, joins, 11, " failed: check the log"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, tc.behavior)
			if tc.name == "never proven" {
				// The shortest timeout that leaves the full undoReserve for the DEL.
				n.conf["timeoutSeconds"] = int(4 * undoReserve / time.Second)
			}
			netns := newPod(t)
			_, err := n.add(sandboxOf("c1", netns.Path, tc.annotations))
			wantCode(t, err, tc.code, tc.text)
			n.wantNothing(netns)
			if got := cnitest.RequestsOf[*cniv1.DelRequest](n.registrar); len(got) != 1 {
				t.Errorf("the registrar received %d DELs, want 1", len(got))
			}
		})
	}
}

// libcni does not roll back after our failed ADD. The DEL that follows reaches the plugin
// before us exactly once, without a cached result.
func TestAddFailsDelReachesPrimary(t *testing.T) {
	t.Parallel()
	n := newNodeWithout(t)
	n.shortenTimeout()
	netns := newPod(t)
	rt := sandboxOf("c1", netns.Path, joins)
	_, err := n.add(rt)
	wantCode(t, err, types.ErrTryAgainLater, n.socket)
	if err := n.del(rt); err != nil {
		t.Fatalf("DEL: %v", err)
	}
	if got := n.primaryLog(); got != "ADD c1\nDEL c1\n" {
		t.Errorf("the plugin before us ran:\n%s", got)
	}
	n.wantFiles(n.spoolDir, "c1-eth0.deleted.json")
}

// An ADD that succeeds after a failed one with the same ID removes the notes of the failed
// one: the registrar would replay them and delete the running pod.
func TestAddRemovesOldNotes(t *testing.T) {
	t.Parallel()
	n := newNodeWithout(t)
	n.shortenTimeout()
	netns := newPod(t)
	rt := sandboxOf("c1", netns.Path, plain)
	if _, err := n.add(rt); err != nil {
		t.Fatal(err)
	}
	if err := n.del(rt); err != nil {
		t.Fatal(err)
	}
	if _, err := n.add(rt); err != nil {
		t.Fatal(err)
	}
	n.wantFiles(n.spoolDir, "c1-eth0.unmeshed.json")
	n.takeTime()
	n.registrar = cnitest.StartAt(t, n.socket, meshEveryPod())
	if _, err := n.add(rt); err != nil {
		t.Fatal(err)
	}
	n.wantFiles(n.spoolDir)
	n.wantPinned("c1", netns)
}

// If the names of two attachments give the same file name, the second is refused with code
// 103, and its DEL does not affect the first.
func TestAddConflict(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	first, second := newPod(t), newPod(t)
	a, b := sandboxOf("a", first.Path, joins), sandboxOf("a-b", second.Path, joins)
	a.IfName, b.IfName = "b-c", "c"
	if _, err := n.add(a); err != nil {
		t.Fatal(err)
	}
	_, err := n.add(b)
	wantCode(t, err, 103, "belongs to another container and interface")
	if err := n.del(b); err != nil {
		t.Fatal(err)
	}
	n.wantFiles(n.netnsDir, "a-b-c", "a-b-c.attached.json")
	if !first.HasTable(t, "inet portolan") || second.HasTable(t, "inet portolan") {
		t.Error("the first pod's capture is gone, or the second has one")
	}
}

// The plugin's own namespace is refused with one error document before anything is changed,
// whichever pod the ADD is for: it is the namespace of every pod that shares the node's
// addresses. So are a result without a pod's address, and bad input.
func TestAddRefuses(t *testing.T) {
	t.Parallel()
	n := newNode(t, meshEveryPod())
	netns := newPod(t)
	regular := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(regular, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	with := func(more map[string]any) string {
		all := map[string]any{"prevResult": json.RawMessage(n.result)}
		maps.Copy(all, more)
		return n.buildStdin(all)
	}
	for _, tc := range []struct {
		name, netns, stdin string
		env                map[string]string
		code               uint
		text               string
	}{
		{"own namespace", "/proc/self/ns/net", n.addStdin(joins), nil, 8, "is the plugin's own network namespace"},
		{"own namespace, passed through", "/proc/thread-self/ns/net", n.addStdin(out), nil, 8, "is the plugin's own network namespace"},
		{"own namespace, bypassed", "/proc/self/ns/net", n.addStdin(joins), map[string]string{"CNI_ARGS": "K8S_POD_NAMESPACE=kube-system"}, 8, "own network namespace"},
		{"no namespace", "/run/netns/gone", n.addStdin(joins), nil, 4, "CNI_NETNS=/run/netns/gone is not a network namespace"},
		{"regular file", regular, n.addStdin(joins), nil, 4, "is not a network namespace"},
		{"mount namespace", "/proc/self/ns/mnt", n.addStdin(joins), nil, 4, "is not a network namespace"},
		{"no prevResult", netns.Path, n.buildStdin(nil), nil, 7, "no prevResult"},
		{"another pod's address", netns.Path, with(foreignResultFields(joins)), nil, 7, "prevResult has the address 10.88.58.99, which no interface in CNI_NETNS=" + netns.Path + " has"},
		{"no address", netns.Path, with(map[string]any{"prevResult": map[string]any{"cniVersion": "1.1.0"}}), nil, 7, "prevResult has no address"},
		{"own field", netns.Path, with(map[string]any{"timeoutSeconds": "5"}), nil, 7, `conflist key timeoutSeconds="5" is not valid`},
		{"arguments", netns.Path, n.addStdin(joins), map[string]string{"CNI_ARGS": "junk"}, 4, `CNI_ARGS: "junk"`},
		{"no JSON", netns.Path, "nonsense", nil, 6, ""},
		{"no name", netns.Path, `{"cniVersion":"1.1.0"}`, nil, 7, "missing network name"},
		{"no container", netns.Path, n.addStdin(joins), map[string]string{"CNI_CONTAINERID": "", "CNI_IFNAME": ""}, 4, "required env variables [CNI_CONTAINERID,CNI_IFNAME] missing"},
		{"bad container", netns.Path, n.addStdin(joins), map[string]string{"CNI_CONTAINERID": "../x"}, 4, "invalid characters in containerID"},
		{"bad interface", netns.Path, n.addStdin(joins), map[string]string{"CNI_IFNAME": "a/b"}, 4, "interface name contains"},
		{"interface like a note", netns.Path, n.addStdin(joins), map[string]string{"CNI_IFNAME": "a.attached.json"}, 4, "ends with a suffix that is reserved for notes"},
		{"unknown command", netns.Path, n.addStdin(joins), map[string]string{"CNI_COMMAND": "FOO"}, 4, "unknown CNI_COMMAND: FOO"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			e := commandEnv("ADD", "c1", tc.netns)
			maps.Copy(e, tc.env)
			stdout, code := n.runPlugin(e, tc.stdin)
			if code != 1 {
				t.Errorf("exit code %d", code)
			}
			wantDocument(t, stdout, tc.code, tc.text)
		})
	}
	n.wantNothing(netns)
	if got := n.registrar.Requests(); len(got) != 0 {
		t.Errorf("the registrar was called: %v", got)
	}
	host := nettest.At("/proc/self/ns/net")
	if host.HasTable(t, "inet portolan") {
		t.Error("the node is captured")
	}
	// A runtime may set CNI_NETNS_OVERRIDE to allow it.
	e := commandEnv("ADD", "c1", "/proc/self/ns/net")
	e["CNI_NETNS_OVERRIDE"] = "1"
	if stdout, code := n.runPlugin(e, n.addStdin(out)); code != 0 || !strings.Contains(stdout, "10.0.0.2/24") {
		t.Errorf("with CNI_NETNS_OVERRIDE: exit code %d, %s", code, stdout)
	}
}

// foreignResultFields returns the fields of an ADD whose result is another pod's.
func foreignResultFields(annotations map[string]string) map[string]any {
	return map[string]any{
		"prevResult":    map[string]any{"cniVersion": "1.1.0", "ips": []any{map[string]any{"address": "10.88.58.99/16"}}},
		"runtimeConfig": map[string]any{"io.kubernetes.cri.pod-annotations": annotations},
	}
}

// Without an opt-in the registrar decides. If prevResult has another pod's address, a pod
// that is not in the mesh starts, and a meshed one fails.
func TestAddWithAddressOfAnother(t *testing.T) {
	t.Parallel()
	for _, inMesh := range []bool{true, false} {
		b := cnitest.Behavior{}
		if inMesh {
			b = meshEveryPod()
		}
		n := newNode(t, b)
		pod := newPod(t)
		stdout, code := n.runPlugin(commandEnv("ADD", "c1", pod.Path), n.buildStdin(foreignResultFields(plain)))
		if inMesh {
			wantDocument(t, stdout, 7, "prevResult has the address 10.88.58.99")
		} else if code != 0 {
			t.Errorf("exit code %d: %s", code, stdout)
		}
		n.wantNothing(pod)
	}
}

// A repeated ADD with the result of another pod does not affect the running pod.
func TestAddAgainWithAddressOfAnother(t *testing.T) {
	t.Parallel()
	for _, annotations := range []map[string]string{joins, plain} {
		n := newNode(t, meshEveryPod())
		pod, _ := n.mustAdd("c1", annotations)
		before := n.listFiles(n.netnsDir)
		stdout, _ := n.runPlugin(commandEnv("ADD", "c1", pod.Path), n.buildStdin(foreignResultFields(annotations)))
		wantDocument(t, stdout, 7, "prevResult has the address 10.88.58.99")
		n.wantPinned("c1", pod)
		n.wantFiles(n.netnsDir, before...)
		if !pod.HasTable(t, "inet portolan") {
			t.Error("the pod is not captured any more")
		}
	}
}
