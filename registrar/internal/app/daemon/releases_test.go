package daemon

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/cni/protected"
	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	dnstable "github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/testdata"
)

// The registrar restores every pod, service and VIP that an earlier release stored, except the pod that was deleted
// since. It restores them from state.db or, if that is missing, from the plugin's notes.
func TestStartAfterRelease(t *testing.T) {
	releases, err := fs.Glob(testdata.Releases, "releases/*/status.json")
	if err != nil || len(releases) == 0 {
		t.Fatalf("no releases: %v", err)
	}
	for _, path := range releases {
		for _, from := range []string{"state.db", "notes"} {
			t.Run(filepath.Base(filepath.Dir(path))+" from "+from, func(t *testing.T) {
				files, err := fs.Sub(testdata.Releases, filepath.Dir(path))
				if err != nil {
					t.Fatal(err)
				}
				want := statusOf(t, files)
				r := newRunnerOn(t, func(cfg runConfig) {
					restoreFiles(t, files, cfg)
					restorePods(t, cfg.NetnsDir, want.Attachments)
					lost := filepath.Join(cfg.StateDir, state.FileName)
					if from == "state.db" {
						lost = filepath.Join(cfg.NetnsDir, "*.json")
					}
					removeAll(t, lost)
				}, "--node-name="+want.Node, "--netns-dir="+cniv1.DefaultNetnsDir, "--spool-dir="+cniv1.DefaultSpoolDir) // as in the stored pods
				checkNames(t, filepath.Join(r.cfg.StateDir, "dns.json"), want.Services)
				if from == "state.db" {
					checkServices(t, want, r.buildStatus(t.Context())) // before an endpoint recreates them
				}
				r.start(t)
				got := r.buildStatus(t.Context())
				checkServices(t, want, got)
				if d := cmp.Diff(want.Attachments, got.Attachments, cmpopts.EquateComparable(netip.Addr{}), cmpopts.EquateEmpty()); d != "" {
					t.Errorf("pods (-release +today):\n%s", d)
				}
			})
		}
	}
}

// While the Kubernetes API is unavailable, a node of a cluster keeps the access rules, the probe tokens, the list of
// protected namespaces and pods, the Kubernetes Services, the routes and services.port that an earlier release stored.
func TestRulesAndServicesAfterRelease(t *testing.T) {
	for release, files := range listRecordings(t, "cluster-node") {
		t.Run(release, func(t *testing.T) {
			want := readStatus(t, files)
			var tokens map[string]uint64
			r := newRunnerOn(t, func(cfg runConfig) {
				restoreFiles(t, files, cfg)
				restorePods(t, cfg.NetnsDir, want.Attachments)
				tokens = readTokens(t, cfg.StateDir)
			}, "--node-name="+want.Node, "--registry=kubernetes", "--kubeconfig="+apptest.StartUnavailableAPI(t), "--cri-socket=",
				"--netns-dir="+cniv1.DefaultNetnsDir, "--spool-dir="+cniv1.DefaultSpoolDir)
			r.start(t)
			// The ignored fields are not stored. They need Envoy or the API server. The stored data of older releases lacks the other fields.
			options := cmp.Options{
				cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}), cmpopts.EquateEmpty(), cmpopts.IgnoreFields(status.Access{}, "Problem", "Settings", "Source"),
				cmpopts.IgnoreFields(status.PodPort{}, "Listening"), cmpopts.IgnoreFields(status.KubeService{}, "Lost"), cmpopts.IgnoreFields(status.KubeServicePort{}, "Name", "MutualTLS", "Settings"),
				cmpopts.IgnoreFields(status.RouteParent{}, "Warnings", "Notes"), cmpopts.IgnoreFields(status.RouteBackend{}, "Problem", "Service", "Port", "Subset"),
			}
			wait.Within(t, waitTimeout, func() string {
				got := r.buildStatus(t.Context())
				return cmp.Diff(want.Attachments, got.Attachments, options) + cmp.Diff(want.KubeServices, got.KubeServices, options) +
					cmp.Diff(want.Routes, got.Routes, options)
			})
			wantMode, isReplaced := map[model.PortMode]model.PortMode{"": model.PortMode15009, "both": model.PortModeTarget}[want.ServicesPort]
			if !isReplaced {
				wantMode = want.ServicesPort
			}
			if r.portMode != wantMode {
				t.Errorf("services.port is %q after %q was stored, want %q", r.portMode, want.ServicesPort, wantMode)
			}
			for _, p := range r.pods.Pods() {
				if p.Access.Token == 0 || p.Access.Token != tokens[p.Name] {
					t.Errorf("%s has the token %x, want %x", p.Name, p.Access.Token, tokens[p.Name])
				}
			}
			if list, err := protected.Read(r.cfg.StateDir); err != nil || !slices.Equal(list, protected.List{"default", "default/web-1"}) {
				t.Errorf("the protected list is %q: %v", list, err)
			}
		})
	}
}

// readTokens returns the token of each stored pod, without relying on the current type of a pod. It fails if that type
// lacks a stored field.
func readTokens(t *testing.T, stateDir string) map[string]uint64 {
	t.Helper()
	db, err := bolt.Open(filepath.Join(stateDir, state.FileName), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	tokens := map[string]uint64{}
	err = db.View(func(tx *bolt.Tx) error {
		return tx.Bucket([]byte("attachments")).ForEach(func(_, value []byte) error {
			var pod struct {
				Name   string
				Access struct{ Token uint64 }
			}
			decoder := json.NewDecoder(bytes.NewReader(value))
			decoder.DisallowUnknownFields()
			err := errors.Join(json.Unmarshal(value, &pod), decoder.Decode(new(model.Pod)))
			tokens[pod.Name] = pod.Access.Token
			return err
		})
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	return tokens
}

// checkServices compares the services. It ignores pod counts, because the recorded counts include the deleted pod.
func checkServices(t *testing.T, want, got status.Document) {
	t.Helper()
	counts := cmpopts.IgnoreFields(status.ServicePort{}, "Advertised", "Healthy", "Draining", "LeftOut")
	if d := cmp.Diff(want.Services, got.Services, cmpopts.EquateComparable(netip.Addr{}), counts); d != "" {
		t.Errorf("services (-release +today):\n%s", d)
	}
}

// removeAll removes the files that match a pattern.
func removeAll(t *testing.T, pattern string) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// readStatus reads status.json. An unknown field is an error, because scripts rely on the field names.
func readStatus(t *testing.T, files fs.FS) status.Document {
	t.Helper()
	text, err := fs.ReadFile(files, "status.json")
	if err != nil {
		t.Fatal(err)
	}
	var doc status.Document
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&doc); err != nil {
		t.Fatal(err)
	}
	return doc
}

// statusOf returns a release's recorded status, without the pod that was deleted afterward.
func statusOf(t *testing.T, files fs.FS) status.Document {
	t.Helper()
	doc := readStatus(t, files)
	all := len(doc.Attachments)
	doc.Attachments = slices.DeleteFunc(doc.Attachments, func(a status.Attachment) bool {
		_, err := fs.Stat(files, "run/spool/"+a.Attachment+".deleted.json")
		return err == nil
	})
	if len(doc.Attachments) != all-1 {
		t.Fatalf("%d of %d pods were deleted, want 1", all-len(doc.Attachments), all)
	}
	return doc
}

// restoreFiles copies a release's stored files to the registrar's directories. It omits the built-in CA, whose validity
// depends on the clock. Package identity tests the CA.
func restoreFiles(t *testing.T, files fs.FS, cfg runConfig) {
	t.Helper()
	run := filepath.Dir(cfg.NetnsDir)
	t.Cleanup(func() {
		for _, pattern := range []string{filepath.Join(cfg.NetnsDir, "*"), cfg.SpoolDir, filepath.Join(run, "registrar.started")} {
			removeAll(t, pattern)
		}
	})
	for from, to := range map[string]string{"run": run, "state": cfg.StateDir} {
		stored, err := fs.Sub(files, from)
		if err == nil {
			err = os.CopyFS(to, stored)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.RemoveAll(filepath.Join(cfg.StateDir, state.CADir)); err != nil {
		t.Fatal(err)
	}
}

// restorePods creates the network namespaces that the plugin's notes refer to, with capture rules and with servers on
// the pods' ports.
func restorePods(t *testing.T, notes string, pods []status.Attachment) {
	t.Helper()
	ranges := podnet.Capture{VIPRanges: []netip.Prefix{netip.MustParsePrefix(flags.DefaultVIP4), netip.MustParsePrefix(flags.DefaultVIP6)}}
	for _, p := range pods {
		note, err := spool.Read(notes, p.Attachment+".attached.json")
		if err != nil {
			t.Fatal(err)
		}
		netns := netnstest.Namespace{Path: note.GetAttached().GetNetns()}
		netns.Mount(t)
		t.Cleanup(func() { netns.Unmount(t) })
		runtime := note.GetAttached().GetRuntimeNetns()
		apptest.WriteFile(t, runtime, "")
		apptest.Mount(t, netns.Path, runtime, unix.MS_BIND)
		if err := capture.Apply(netns.Path, ranges.BuildConfig(model.Pod{Addresses: p.Addresses}, model.TCPCapture{})); err != nil {
			t.Fatal(err)
		}
		for _, served := range p.Ports {
			netns.Listen(t, net.ListenConfig{}, "tcp", netip.AddrPortFrom(netip.IPv6Unspecified(), served.Port).String())
		}
	}
}

// checkNames checks that the mesh DNS table contains the services' names and addresses.
func checkNames(t *testing.T, path string, services []status.Service) {
	t.Helper()
	stored, err := dnstable.File{Path: path}.Load()
	if err != nil {
		t.Fatal(err)
	}
	got, want := map[string][]string{}, map[string][]string{}
	for _, n := range stored.GetNames() {
		got[n.GetName()] = []string{n.GetVip4(), n.GetVip6()}
	}
	for _, s := range services {
		for _, name := range s.Spellings {
			want[name] = []string{s.VIPs[0].String(), s.VIPs[1].String()}
		}
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("names (-status +dns.json):\n%s", d)
	}
}
