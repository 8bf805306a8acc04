package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/expect"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/script"
)

const (
	// logDir is in the sandbox and is removed with it.
	logDir = "/run/soak"
	// cleanupTimeout limits the deletion of the pods and the node. The kernel removes anything that remains.
	cleanupTimeout = 20 * time.Second
	// The values of -break: pods advertise all ports, or get no access rule, regardless of the plan.
	advertise, admit = "advertise", "admit"
	// minRounds is the number of rounds that run regardless of the duration: the baseline, a round that restarts
	// the node's processes, and a round that keeps them running.
	minRounds = 3
	// A run is void if more than one in roundsPerLateRound rounds has late calls.
	roundsPerLateRound = 10
)

func main() { os.Exit(sandbox.RunForCaller(runInSandbox)) }

// settings are the command's flags.
type settings struct {
	bin, envoy, fault string
	seed              uint64
	round             int // run only this round and the first; negative for all
	duration          time.Duration
}

// runInSandbox runs in the sandbox and returns the exit code.
func runInSandbox() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	var s settings
	flag.StringVar(&s.bin, "bin", "bin", "directory with the binaries that make builds")
	flag.StringVar(&s.envoy, "envoy", "", "another Envoy, 1.40 or later (default: the one in -bin)")
	flag.StringVar(&s.fault, "break", "", "injected fault that the run must detect: "+advertise+" or "+admit)
	flag.Uint64Var(&s.seed, "seed", rand.Uint64N(1e6), "seed for all changes (default: random)") //nolint:gosec // no secret
	flag.IntVar(&s.round, "round", -1, "repeat only this round")
	flag.DurationVar(&s.duration, "duration", 4*time.Minute, "start no new round after this time")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "soak: unknown argument %q: see -help\n", flag.Arg(0))
		return 2
	}
	if s.fault != "" && s.fault != advertise && s.fault != admit {
		fmt.Fprintf(os.Stderr, "soak: -break: unknown fault %q: want %s or %s\n", s.fault, advertise, admit)
		return 2
	}
	err := script.Run(ctx, "/run", func(tb testing.TB) error {
		tb.Helper()
		return run(tb, os.Stdout, s)
	})
	switch {
	case err == nil:
		return 0
	case ctx.Err() != nil:
		fmt.Fprintln(os.Stderr, "soak: interrupted; everything that it created is removed")
		return 130
	}
	fmt.Fprintln(os.Stderr, "soak:", err)
	if expect.IsVoid(err) {
		fmt.Fprintln(os.Stderr, "void: repeat the soak on an idle machine") // scripts/tools/steps.sh looks for this line
		return 3
	}
	return 1
}

// run starts a cluster with one node, runs the rounds on it, and removes it.
func run(tb testing.TB, out io.Writer, s settings) (err error) {
	tb.Helper()
	ctx := tb.Context()
	bin, err := filepath.Abs(s.bin)
	if err != nil {
		return err
	}
	if err := os.Mkdir(logDir, 0o755); err != nil {
		return err
	}
	fmt.Fprintf(out, "seed %d\n", s.seed)
	c := startCluster(tb, filepath.Join(bin, "registrar"))
	// Hours of debug logs would exhaust the memory.
	n, err := node.Start(ctx, node.Options{Bin: bin, Envoy: s.envoy, LogDir: logDir, RegistrarFlags: append(c.NodeFlags(tb), "--log-level=info")})
	if err != nil {
		return sandbox.KeepLogs(logDir, "soak", err)
	}
	defer func() {
		cleanUp, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		err = errors.Join(err, n.Close(cleanUp))
		if err != nil && ctx.Err() == nil {
			err = sandbox.KeepLogs(logDir, "soak", err)
		}
	}()
	r := &rig{cluster: c, node: n, log: out, fault: s.fault, pods: map[string]*node.Pod{}}
	if r.rotator, err = newRotator(c, bin); err != nil {
		return err
	}
	if err := r.addCallerPods(ctx); err != nil {
		return err
	}
	return runRounds(ctx, r, s)
}

// runRounds runs the rounds, and checks for leaks after each.
func runRounds(ctx context.Context, r *rig, s settings) error {
	var before *usage
	rounds := 0
	for number, begin := 0, time.Now(); number < minRounds || time.Since(begin) < s.duration; number++ {
		if s.round > 0 && number == 1 {
			number = s.round
		}
		r.logf("round %d", number)
		err := r.runRound(ctx, number, newPlan(s.seed, number))
		if err == nil {
			err = r.checkDiagnosis(ctx, number)
		}
		if err == nil {
			var now usage
			if now, err = r.awaitSettled(ctx, before); err == nil {
				r.logf("resident memory: %s", now.formatMemory())
				before = now.updateBaseline(before)
				err = truncateLogs(logDir)
			}
		}
		if err != nil {
			return fmt.Errorf("round %d (`%s` repeats it): %w", number, s.formatRepeatCommand(number), err)
		}
		if rounds++; number == s.round {
			break
		}
	}
	r.logf("%d rounds had only expected results, %d of them with late calls", rounds, r.lateRounds)
	if r.lateRounds*roundsPerLateRound > rounds {
		return fmt.Errorf("%w: the machine is too busy for this rate", expect.ErrVoid)
	}
	return nil
}

// formatRepeatCommand returns the command that repeats a round.
func (s settings) formatRepeatCommand(round int) string {
	command := fmt.Sprintf("make soak-node SEED=%d ROUND=%d", s.seed, round)
	if s.fault != "" {
		command += " BREAK=" + s.fault
	}
	return command
}
