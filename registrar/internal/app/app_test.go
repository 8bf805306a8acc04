package app

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/version"
)

// The error for an invalid flag names the flag, its value and the valid values, and nothing is started.
func TestRefusedFlags(t *testing.T) {
	tests := []struct {
		name string
		args []string
		want []string
	}{
		{"no command's argument", []string{"run", "now"}, []string{"now"}},
		{"unknown command", []string{"start"}, []string{"start"}},
		{"unknown flag", []string{"run", "--vip"}, []string{"--vip"}},
		{"log level", []string{"run", "--log-level", "loud"}, []string{"--log-level", "loud", "debug, info, warn or error"}},
		{"backend", []string{"run", "--registry", "etcd"}, []string{"--registry", "etcd", "embedded or kubernetes"}},
		{"services port", []string{"run", "--services-port", "both"}, []string{`--services-port "both"`, "use target or 15009"}},
		{"kubernetes outside of a pod", []string{"run", "--registry", "kubernetes"}, []string{"--registry=kubernetes", "--kubeconfig"}},
		{"kubeconfig", []string{"run", "--registry", "kubernetes", "--kubeconfig", "/nonexistent/config"}, []string{"--kubeconfig", "/nonexistent/config"}},
		{"mesh domain", []string{"run", "--mesh-domain", "Aether_Internal"}, []string{"--mesh-domain", "Aether_Internal"}},
		{"flat namespace", []string{"run", "--flat-namespaces", "default,Bad_NS"}, []string{"--flat-namespaces", "Bad_NS"}},
		{"vip range", []string{"run", "--vip-range", "198.18.0.0"}, []string{"--vip-range", "198.18.0.0", "198.18.0.0/15"}},
		{"vip range of the other family", []string{"run", "--vip-range", "fd00::/64"}, []string{"--vip-range", "fd00::/64"}},
		{"vip range6", []string{"run", "--vip-range6", "198.18.0.0/15"}, []string{"--vip-range6", "198.18.0.0/15"}},
		{"relative path", []string{"run", "--state-dir", "state"}, []string{"--state-dir", "state", "absolute"}},
		{"relative socket", []string{"run", "--cni-socket", "cni.sock"}, []string{"--cni-socket", "cni.sock", "absolute"}},
		{"metrics for other hosts", []string{"run", "--http-address", "0.0.0.0:15070"}, []string{"--http-address", "0.0.0.0:15070", "loopback"}},
		{"DNS metrics for other hosts", []string{"dns", "--http-address", "0.0.0.0:15071"}, []string{"--http-address", "0.0.0.0:15071", "such as 127.0.0.1:15071"}},
		{"signer metrics for other hosts", []string{"signer", "--http-address", ":15072"}, []string{"--http-address", ":15072", "such as 127.0.0.1:15072"}},
		{"address of the node's metrics", []string{"run", "--metrics-address", "node1:15073"}, []string{"--metrics-address", "node1:15073", "such as :15073"}},
		{"access log", []string{"bootstrap", "--access-log", "errors"}, []string{"access log", "errors", "off, failures or all"}},
		{"ingress address", []string{"run", "--ingress-address", "gw.example:15443"}, []string{"--ingress-address", "gw.example:15443", "such as 203.0.113.10:15443"}},
		{"ingress without a port", []string{"run", "--ingress-address", "127.0.0.1:0"}, []string{"--ingress-address", "127.0.0.1:0"}},
		{"federation's file", []string{"run", "--federation", "federation.yaml"}, []string{"--federation", "federation.yaml", "absolute"}},
		{"federation's address", []string{"run", "--federation-address", "gw.example:15444"}, []string{"--federation-address", "gw.example:15444", "such as :15444"}},
		{"sweep interval", []string{"run", "--sweep-interval", "0s"}, []string{"--sweep-interval", "must be positive"}},
		{"certificate life", []string{"run", "--svid-lifetime", "25h"}, []string{"--svid-lifetime", "25h", "24h"}},
		{"heap with a unit", []string{"bootstrap", "--max-heap", "2GB"}, []string{"--max-heap", "2GB", "2Gi"}},
		{"heap without a unit", []string{"bootstrap", "--max-heap", "512"}, []string{"512 bytes", "32Mi"}},
		{"heap in thousandths", []string{"bootstrap", "--max-heap", "512m"}, []string{`--max-heap "512m"`, "512Mi"}},
		{"nodes without a port", []string{"federation", "run", "--federation-nodes", "nodes"}, []string{`--federation-nodes "nodes"`, "portolan-nodes:15073"}},
		{"memory limit", []string{"bootstrap", "--memory-limit", "-1Gi"}, []string{"--memory-limit", "-1Gi"}},
		{"drain limit", []string{"envoy", "drain", "--limit", "-1s"}, []string{"--limit", "-1s"}},
		{"drain wait", []string{"run", "--drain-wait", "-1s"}, []string{"--drain-wait", "-1s"}},
		{"unknown names", []string{"run", "--unknown-names", "0"}, []string{"--unknown-names", "at least 1"}},
		{"retention", []string{"run", "--service-retention", "0s"}, []string{"--service-retention", "must be positive"}},
		{"vip range too small", []string{"run", "--vip-range", "10.0.0.1/31", "--state-dir", "/nonexistent/state"}, []string{"10.0.0.1/31", "8 to 30"}},
		{"two errors", []string{"run", "--registry", "etcd", "--vip-range", "x"}, []string{"--registry", "--vip-range"}},
		{"bootstrap", []string{"bootstrap", "--mesh-domain", "-"}, []string{"--mesh-domain"}},
		{"bootstrap socket", []string{"bootstrap", "--xds-socket", "/" + strings.Repeat("x", 200)}, []string{"xxx", "107"}},
		{"status output", []string{"status", "-o", "xml"}, []string{"xml", "text, json or yaml"}},
		{"status without a registrar", []string{"status", "--admin-socket", "/nonexistent/admin.sock"}, []string{"/nonexistent/admin.sock", "registrar run"}},
		{"roots without a registrar", []string{"federation", "roots", "--admin-socket", "/nonexistent/admin.sock"}, []string{"/nonexistent/admin.sock", "registrar run"}},
		{"offer to nobody", []string{"federation", "offer"}, []string{"arg"}},
		{"dns log level", []string{"dns", "--log-level", "loud"}, []string{"--log-level", "loud"}},
		{"install path", []string{"install", "--cni-conf-dir", "/nonexistent/net.d", "--cni-bin-dir", "/nonexistent/bin", "--netns-dir", "netns"}, []string{"--netns-dir", "netns", "absolute"}},
		{"uninstall path", []string{"uninstall", "--cni-conf-dir", "/nonexistent/net.d", "--state-dir", "state"}, []string{"--state-dir", "state", "absolute"}},
		{"uninstall directory", []string{"uninstall", "--cni-conf-dir", "net.d"}, []string{"--cni-conf-dir", "net.d", "absolute"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			code, out, text := registrar.Run(tt.args...)
			if code != 1 || out != "" {
				t.Errorf("exit status %d, stdout %q, want 1 and nothing", code, out)
			}
			for _, w := range tt.want {
				if !strings.Contains(text, w) {
					t.Errorf("%q does not contain %q", text, w)
				}
			}
		})
	}
}

// Each of several errors has its own line.
func TestErrorLines(t *testing.T) {
	_, _, text := registrar.Run("uninstall", "--cni-conf-dir", "net.d", "--state-dir", "state")
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	if len(lines) != 2 || !strings.HasPrefix(lines[0], "registrar: --cni-conf-dir") || !strings.HasPrefix(lines[1], "registrar: --state-dir") {
		t.Errorf("it prints %q", lines)
	}
}

// version prints the version and nothing else.
func TestVersion(t *testing.T) {
	if code, out, _ := registrar.Run("version"); code != 0 || out != version.Get()+"\n" {
		t.Errorf("exit status %d, %q", code, out)
	}
}

// The error for an invalid installer flag names the flag and the valid values.
func TestRefusedInstallFlags(t *testing.T) {
	for _, tt := range []struct {
		args []string
		want string
	}{
		{[]string{"--cni-conf-dir", "/etc/cni/net.d"}, `--cni-bin-dir "": must be an absolute path`},
		{[]string{"--cni-bin-dir", "bin"}, `--cni-conf-dir ""`},
		{[]string{"--daemonset", "portolan-registrar"}, `--daemonset "portolan-registrar": must be namespace/name`},
		{[]string{"--bypass-namespaces", "a,B_C"}, `"B_C" is not a DNS label`},
	} {
		registrar.CheckRun(t, 1, tt.want, append([]string{"run"}, tt.args...)...)
	}
}
