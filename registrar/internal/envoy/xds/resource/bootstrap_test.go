package resource_test

import (
	"bytes"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// The bootstrap equals its golden file, which is JSON, and is deterministic.
func TestBootstrap(t *testing.T) {
	t.Parallel()
	got, err := resource.Bootstrap(resourcetest.BootstrapParams())
	if err != nil {
		t.Fatal(err)
	}
	checkGolden(t, "bootstrap.json", got)
	for range 20 {
		if again, err := resource.Bootstrap(resourcetest.BootstrapParams()); err != nil || !bytes.Equal(again, got) {
			t.Fatalf("the same parameters give other bytes, %v", err)
		}
	}
}

// The access log setting becomes two runtime values.
func TestBootstrapAccessLog(t *testing.T) {
	t.Parallel()
	for setting, want := range map[resource.AccessLog][]string{
		"":                   {`"portolan.log_all": 0`, `"portolan.log_failures": 100`},
		resource.LogFailures: {`"portolan.log_all": 0`, `"portolan.log_failures": 100`},
		resource.LogAll:      {`"portolan.log_all": 100`, `"portolan.log_failures": 100`},
		resource.LogOff:      {`"portolan.log_all": 0`, `"portolan.log_failures": 0`},
	} {
		p := resourcetest.BootstrapParams()
		p.AccessLog = setting
		got, err := resource.Bootstrap(p)
		if err != nil {
			t.Fatal(err)
		}
		for _, value := range want {
			if !strings.Contains(string(got), value+",") {
				t.Errorf("%q: the bootstrap lacks %s", setting, value)
			}
		}
	}
}

// Parameters with which Envoy could not start, or which it would misread, are
// refused by an error that names them.
func TestBootstrapRefuses(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		edit func(*resource.BootstrapParams)
		want string
	}{
		{"no node", func(p *resource.BootstrapParams) { p.NodeID = "" }, `bootstrap: node "" or cluster "aether.internal" is empty; Envoy needs both to ask for configuration`},
		{"no cluster", func(p *resource.BootstrapParams) { p.Cluster = "" }, `bootstrap: node "node-1" or cluster "" is empty; Envoy needs both to ask for configuration`},
		{"relative socket", func(p *resource.BootstrapParams) { p.XDSSocket = "xds.sock" }, `bootstrap: socket path "xds.sock" must be absolute and at most 107 bytes`},
		{"relative module", func(p *resource.BootstrapParams) { p.ModulePath = "m.so" }, `bootstrap: module path "m.so" must be absolute`},
		{"long socket", func(p *resource.BootstrapParams) { p.AdminSocket = "/" + strings.Repeat("a", 107) }, `bootstrap: socket path "/` + strings.Repeat("a", 107) + `" must be absolute and at most 107 bytes`},
		{"negative limit", func(p *resource.BootstrapParams) { p.MaxConnections = -1 }, `bootstrap: a maximum of -1 connections is negative`},
		{"small heap", func(p *resource.BootstrapParams) { p.MaxHeap = 512 }, `bootstrap: with a heap of 512 bytes Envoy would refuse every connection; use at least 32Mi`},
		{"access log", func(p *resource.BootstrapParams) { p.AccessLog = "errors" }, `bootstrap: access log "errors": use off, failures or all`},
		{"not UTF-8", func(p *resource.BootstrapParams) { p.NodeID = "\xff" }, `bootstrap: node "\xff", cluster "aether.internal" or locality {"r1" "a"} is not UTF-8`},
	} {
		p := resourcetest.BootstrapParams()
		tt.edit(&p)
		if _, err := resource.Bootstrap(p); err == nil || err.Error() != tt.want {
			t.Errorf("%s: got %v\nwant %s", tt.name, err, tt.want)
		}
	}
}
