package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	nodes = 2
	// steadyNode is the node whose processes never restart, and disruptedNode is the other node.
	steadyNode, disruptedNode = 1, 2
)

// settings are the command's flags.
type settings struct {
	programs, out string
	seed          uint64
	duration      time.Duration
	keepGoing     bool
}

func main() {
	var s settings
	flag.StringVar(&s.programs, "programs", "bin/shortened", "directory with the registrar and the kubectl plugin to test")
	flag.StringVar(&s.out, "out", "bin/soak-results", "directory for the summary and the chart")
	flag.Uint64Var(&s.seed, "seed", rand.Uint64N(1e6), "seed for all changes (default: random)") //nolint:gosec // no secret
	flag.DurationVar(&s.duration, "duration", 5*time.Minute, "start no new round after this time, which begins after the warm-up")
	flag.BoolVar(&s.keepGoing, "keep-going", false, "continue after a round with a failure")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "soak: unknown argument %q: see -help\n", flag.Arg(0))
		os.Exit(2)
	}
	if err := runInLab(s); err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
}

// runInLab starts a lab with the mesh, and executes this program again inside it. The current directory is the root of the checkout.
func runInLab(s settings) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	l, err := lab.Open(".", "/tmp/portolan-soak", nodes, os.Stdout)
	if err != nil {
		return err
	}
	if lab.Inside() {
		return runSoak(ctx, l, s)
	}
	return l.Host(ctx, os.Getenv("KEEP") != "", func(ctx context.Context) error {
		if err := shortenSYNTimeout(ctx, l); err != nil {
			return err
		}
		return installChart(ctx, l, s.programs)
	})
}

// shortenSYNTimeout makes the nodes forget an unanswered connection attempt after 5 seconds instead of 2 minutes. kube-proxy does not
// delete the conntrack entry of such an attempt with its endpoint, so a later connection from the same source port waits for the
// deleted pod. That also happens without a mesh: see https://github.com/kubernetes/kubernetes/issues/101607. The pods keep the default.
func shortenSYNTimeout(ctx context.Context, l lab.Lab) error {
	for number := 1; number <= nodes; number++ {
		if err := l.Run(ctx, l.Script(), "node", strconv.Itoa(number), "sysctl", "--quiet", "net.netfilter.nf_conntrack_tcp_timeout_syn_sent=5"); err != nil {
			return err
		}
	}
	return nil
}

func installChart(ctx context.Context, l lab.Lab, programs string) error {
	if err := l.InstallGatewayAPI(ctx); err != nil {
		return err
	}
	for _, command := range [][]string{
		{"load", "portolan/registrar:soak", filepath.Join(programs, "registrar"), "bin/portolan", "bin/portolan-hold"},
		{
			"wire", "bin/helm", "--kubeconfig", filepath.Join(l.Dir, "kubeconfig"), "install", "portolan", "registrar/deploy/chart",
			"--namespace", lab.MeshNamespace, "--create-namespace", "--values", "scripts/cmd/soak/testdata/values.yaml", "--hide-notes",
		},
		{"kubectl", "--namespace", lab.MeshNamespace, "rollout", "status", "--timeout=3m", "daemonset,deployment"},
	} {
		if err := l.Run(ctx, append([]string{l.Script()}, command...)...); err != nil {
			return err
		}
	}
	return nil
}

func formatNodeName(number int) string { return "node" + strconv.Itoa(number) }
