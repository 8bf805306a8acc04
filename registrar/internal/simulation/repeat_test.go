//go:build simulate

package simulation

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// edit replaces text that occurs exactly once in a file of Go's standard library.
type edit struct{ file, old, new string }

// runtimeEdits remove everything from Go's runtime that the program does not decide itself:
// random draws, and switches between goroutines that depend on elapsed time. Each
// synctest bubble gets its own sequence of draws. Maps are always iterated in the same
// order, so that maps filled once per process, such as the registry of message types,
// do not shift that sequence. GOMAXPROCS=1 and GOGC=off, which runInside sets, let one
// goroutine run until it blocks.
func runtimeEdits() []edit {
	const bubble = "\ttotal   int // total goroutines\n"
	return []edit{
		{"runtime/synctest.go", bubble, bubble + "\tdrawn   uint64\n"},
		{"runtime/rand.go", "func maps_rand() uint64 {\n\treturn rand()\n}\n", `func maps_rand() uint64 { return 0 }

func (bubble *synctestBubble) draw() uint64 {
	bubble.drawn += 0x9e3779b97f4a7c15
	x := bubble.drawn
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func selectDraw(n uint32) uint32 {
	if gp := getg(); gp.bubble != nil {
		return uint32(gp.bubble.draw()>>32) % n
	}
	return 0
}
`},
		{"internal/runtime/maps/runtime_alg.go", "hashkey[i] = uintptr(bootstrapRand())", "hashkey[i] = uintptr(i + 1)"},
		{"internal/runtime/maps/runtime_alg.go", "key[i] = bootstrapRand()", "key[i] = 0x9e3779b97f4a7c15 * uint64(i+1)"},
		{"runtime/select.go", "cheaprandn(uint32(norder + 1))", "selectDraw(uint32(norder + 1))"},
		{"runtime/time.go", "t.rand = cheaprand()", "t.rand = uint32(getg().bubble.draw())"},
		// A context's children are canceled in the order in which they were added, not in the order of their
		// addresses.
		{"context/context.go", "children map[canceler]struct{} //", "born int\n\tchildren map[canceler]int //"},
		{"context/context.go", "p.children = make(map[canceler]struct{})", "p.children = make(map[canceler]int)"},
		{"context/context.go", "p.children[child] = struct{}{}", "p.born++\n\t\t\tp.children[child] = p.born"},
		{"context/context.go", "\tfor child := range c.children {\n", `	for len(c.children) > 0 {
		var child canceler
		for other, born := range c.children {
			if child == nil || born < c.children[child] {
				child = other
			}
		}
		delete(c.children, child)
`},
		// The first read of crypto/rand in a process starts a timer, which would take a draw from only one bubble.
		{"crypto/internal/sysrand/rand.go", "firstUse.CompareAndSwap(false, true)", "false"},
		// No goroutine is preempted, and a system call returns before other goroutines run.
		{"runtime/proc.go", "func retake(now int64) uint32 {\n", "func retake(now int64) uint32 {\n\tif now > 0 {\n\t\treturn 0\n\t}\n"},
		// A goroutine that yields continues when the others block, not at each 61st switch of the process.
		{"runtime/proc.go", "pp.schedtick%61 == 0", "false"},
		// No mutex switches to starvation mode, which depends on elapsed time.
		{"internal/sync/mutex.go", "waitStartTime = runtime_nanotime()", "waitStartTime = 1"},
		{"internal/sync/mutex.go", "runtime_nanotime()-waitStartTime > starvationThresholdNs", "false"},
	}
}

// buildRepeatable builds these tests with the edited runtime and returns the binary's path. The first build
// takes a minute, and Go caches the result.
func buildRepeatable(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	root, err := exec.CommandContext(t.Context(), "go", "env", "GOROOT").Output()
	must(t, err)
	texts := map[string]string{}
	for _, e := range runtimeEdits() {
		path := filepath.Join(strings.TrimSpace(string(root)), "src", e.file)
		if texts[path] == "" {
			text, err := os.ReadFile(path)
			must(t, err)
			texts[path] = string(text)
		}
		if n := strings.Count(texts[path], e.old); n != 1 {
			t.Fatalf("%s contains %d times %q, want once: adapt edits() to this version of Go", path, n, e.old)
		}
		texts[path] = strings.Replace(texts[path], e.old, e.new, 1)
	}
	replace := map[string]string{}
	for path, text := range texts {
		replace[path] = filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
		must(t, os.WriteFile(replace[path], []byte(text), 0o600))
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	must(t, err)
	overlay, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "simulation.test")
	must(t, os.WriteFile(overlay, text, 0o600))
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-trimpath", "-vet=off", "-overlay", overlay, "-o", program, ".")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	return program
}

// runInside runs tests in a process of the repeatable binary.
func runInside(t *testing.T, program, tests string, args ...string) ([]byte, error) {
	t.Helper()
	args = append([]string{"-simulation.inside", "-test.timeout=0", "-test.run", tests}, args...)
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=off")
	return cmd.CombinedOutput()
}

// simulationFlags returns the simulation flags of this process.
func simulationFlags() []string {
	var out []string
	flag.Visit(func(f *flag.Flag) {
		if strings.HasPrefix(f.Name, "simulation.") {
			out = append(out, "-"+f.Name+"="+f.Value.String())
		}
	})
	return out
}

// TestReplay runs TestSimulation with the edited runtime, where a seed always has the same
// trace. It passes on -short, the simulation flags and the subtest pattern of -run.
func TestReplay(t *testing.T) {
	t.Parallel()
	_, runs, some := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	if some {
		runs = "/" + runs
	}
	args := append(simulationFlags(), "-test.v", fmt.Sprint("-test.short=", testing.Short()))
	out, err := runInside(t, buildRepeatable(t), "^TestSimulation$"+runs, args...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	n := strings.Count(string(out), "--- PASS: TestSimulation/")
	t.Logf("%d runs passed", n)
	if n == 0 {
		t.Error("no run has this name")
	}
}

// Equal seeds give equal traces, whatever ran before in the same process; different
// seeds give different ones.
func TestSameSeed(t *testing.T) {
	t.Parallel()
	const first, seeds, steps = 8, 4, 400
	program := buildRepeatable(t)
	traces := func(first, seeds int) map[int]string {
		dir := t.TempDir()
		out, err := runInside(t, program, "^TestSimulation$/^seed", "-simulation.traces", dir,
			fmt.Sprint("-simulation.first=", first), fmt.Sprint("-simulation.seeds=", seeds), fmt.Sprint("-simulation.steps=", steps))
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		all := map[int]string{}
		for seed := first; seed < first+seeds; seed++ {
			text, err := os.ReadFile(filepath.Join(dir, fmt.Sprint("seed", seed)))
			must(t, err)
			if n := strings.Count(string(text), "\n"); n < steps/2 {
				t.Fatalf("seed %d has a trace of %d lines", seed, n)
			}
			all[seed] = string(text)
		}
		return all
	}
	once := traces(first, seeds)
	for seed, again := range traces(first+1, seeds-1) {
		if line, a, b := firstDifference(once[seed], again); line != 0 {
			t.Errorf("seed %d: traces differ in line %d:\n%s\n%s", seed, line, a, b)
		}
		if once[seed] == once[first] {
			t.Errorf("seeds %d and %d have the same trace", seed, first)
		}
	}
}

// firstDifference returns the number and the texts of the first line in which x and y
// differ; it is 0 if they do not.
func firstDifference(x, y string) (line int, a, b string) {
	if x == y {
		return 0, "", ""
	}
	as, bs := strings.Split(x, "\n"), strings.Split(y, "\n")
	for i := range min(len(as), len(bs)) {
		if as[i] != bs[i] {
			return i + 1, as[i], bs[i]
		}
	}
	return min(len(as), len(bs)) + 1, "", ""
}
