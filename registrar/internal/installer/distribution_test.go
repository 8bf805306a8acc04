package installer

import (
	"strings"
	"testing"
)

// If the runtime does not read the directory, the error names it and the directories of known distributions.
func TestWrongConfDir(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	s := n.newInstaller(nil).Install(t.Context())
	for _, want := range []string{n.conf + " has no network configuration", "--cni-conf-dir", "containerd by default has it at /etc/cni/net.d", "K3s has it at /var/lib/rancher/k3s/agent/etc/cni/net.d"} {
		if s.Chained || !strings.Contains(s.Problem, want) {
			t.Errorf("%+v does not contain %s", s, want)
		}
	}
}

// If the runtime has its plugins in another directory, our entry would keep every pod of the node from
// starting, so the installer does not add it until the directory is corrected. An existing entry stays, since
// a runtime may use several directories.
func TestWrongBinDir(t *testing.T) {
	t.Parallel()
	const ptp = `{"cniVersion":"0.3.1","name":"net","plugins":[{"type":"ptp"},{"type":"portmap"}]}`
	n := newTestNode(t)
	n.writeConf("10-net.conflist", ptp)
	i := n.newInstaller(nil)
	s := i.Install(t.Context())
	for _, want := range []string{n.cfg.BinDir + " has no plugin of 10-net.conflist (ptp, portmap)", "--cni-bin-dir", "GKE has it at /home/kubernetes/bin"} {
		if s.Chained || !strings.Contains(s.Problem, want) {
			t.Errorf("%+v does not contain %s", s, want)
		}
	}
	if got := n.readConf("10-net.conflist"); got != ptp {
		t.Errorf("list %s", got)
	}
	writeFile(t, n.cfg.BinDir, "portmap", "a plugin")
	if s := i.Install(t.Context()); !s.Chained || s.Problem != "" {
		t.Errorf("with a plugin there: %+v", s)
	}
	other := n.newInstaller(func(c *Config) {
		c.BinDir += "2"
		c.Instance, c.Entry.Socket = "b", "/new.sock"
	})
	if s := other.Install(t.Context()); !s.Chained || s.Problem != "" || !strings.Contains(n.readConf("02-own.conflist"), "/new.sock") {
		t.Errorf("an existing entry: %+v", s)
	}
}
