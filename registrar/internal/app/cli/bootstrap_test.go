package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// bootstrap prints a deterministic configuration with the values of its flags, and creates the directory that Envoy
// needs. If it cannot create the directory, it reports that and still prints.
func TestBootstrap(t *testing.T) {
	admin := filepath.Join(t.TempDir(), "envoy", "admin.sock")
	args := []string{"bootstrap", "--node-name", "node7", "--xds-socket", "/x/xds.sock", "--admin-path", admin, "--zone", "z1"}
	code, out, text := registrar.Run(args...)
	if code != 0 || text != "" {
		t.Fatalf("exit status %d: %s", code, text)
	}
	for _, want := range []string{"node7", "/x/xds.sock", admin, "z1", "DELTA_GRPC"} {
		if !strings.Contains(out, want) {
			t.Errorf("bootstrap lacks %q", want)
		}
	}
	if _, again, _ := registrar.Run(args...); again != out {
		t.Error("a second run prints something else")
	}
	if info, err := os.Stat(filepath.Dir(admin)); err != nil || !info.IsDir() {
		t.Errorf("directory of the admin socket: %v", err)
	}
	file := filepath.Join(t.TempDir(), "missing", "envoy.yaml")
	code, _, text = registrar.Run(append(args, "--output", file, "--module-dir", "/var/lib/portolan")...)
	if written, err := os.ReadFile(file); code != 0 || err != nil || string(written) != out {
		t.Errorf("into a missing directory: exit status %d, %q, %v", code, text, err)
	}
	code, out, text = registrar.Run("bootstrap", "--admin-path", "/proc/none/admin.sock")
	if code != 0 || !strings.Contains(out, "/proc/none/admin.sock") || !strings.Contains(text, "/proc/none: ") {
		t.Errorf("where the directory cannot be created: exit status %d, %q", code, text)
	}
}

// bootstrap writes the module to the absolute path that the configuration names.
func TestBootstrapWritesModule(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for _, tt := range []struct{ flags, output, want string }{
		{"", "", "/var/lib/portolan"},
		{"--module-dir=a", "", dir + "/a"},
		{"", "b/envoy.yaml", dir + "/b"},
		{"--module-dir=" + dir + "/c", "b/envoy.yaml", dir + "/c"},
	} {
		code, out, text := registrar.Run(append([]string{"bootstrap", "--output=" + tt.output}, strings.Fields(tt.flags)...)...)
		written, _ := os.ReadFile(tt.output) // the next check fails without it
		path := tt.want + "/portolan-module.so"
		if code != 0 || text != "" || !strings.Contains(out+string(written), `"filename": "`+path+`"`) {
			t.Errorf("%+v: exit status %d, %q, and the configuration may lack %s", tt, code, text, path)
		}
		if library, err := os.ReadFile(path); !strings.HasPrefix(string(library), "\x7fELF") {
			t.Errorf("%+v: %s is not a library: %v", tt, path, err)
		}
	}
}

// mountNoExec returns a directory from which no library can be loaded.
func mountNoExec(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_NOEXEC, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

// bootstrap fails with the path and the fix if Envoy could not load the module, and succeeds with that fix.
func TestBootstrapRefusesNoExec(t *testing.T) {
	t.Parallel()
	dir := mountNoExec(t)
	for _, flag := range []string{"--output=" + dir + "/envoy.yaml", "--module-dir=" + dir} {
		code, out, text := registrar.Run("bootstrap", flag)
		if code == 0 || out != "" || !strings.Contains(text, dir+"/portolan-module.so") || !strings.Contains(text, "noexec") || !strings.Contains(text, "--module-dir") {
			t.Errorf("%s: exit status %d, %q", flag, code, text)
		}
	}
	if code, _, text := registrar.Run("bootstrap", "--output="+dir+"/envoy.yaml", "--module-dir="+t.TempDir()); code != 0 {
		t.Errorf("with the fix: exit status %d, %q", code, text)
	}
}

// bootstrap derives Envoy's connection limit from the limit of open files, by default its own hard limit.
func TestBootstrapLimitsConnections(t *testing.T) {
	t.Parallel()
	var own syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &own); err != nil {
		t.Fatal(err)
	}
	for files, want := range map[string]uint64{"0": min(own.Max/3, 262144), "524288": 174762, "1073741816": 262144} {
		code, out, text := registrar.Run("bootstrap", "--admin-path", filepath.Join(t.TempDir(), "admin.sock"), "--max-files", files)
		if code != 0 || !strings.Contains(out, fmt.Sprintf(`"max_active_downstream_connections": "%d"`, want)) {
			t.Errorf("--max-files %s: status %d, %s; want a limit of %d connections in\n%s", files, code, text, want, out)
		}
	}
}

// The manifest passes the container's memory limit in the environment.
func TestBootstrapReadsMemoryLimit(t *testing.T) {
	t.Setenv("ENVOY_MEMORY_LIMIT", "268435456")
	code, out, text := registrar.Run("bootstrap", "--admin-path", filepath.Join(t.TempDir(), "admin.sock"))
	if code != 0 || !strings.Contains(out, fmt.Sprintf(`"max_heap_size_bytes": "%d"`, 192<<20)) {
		t.Errorf("status %d, %s; want a heap of 192 MiB in\n%s", code, text, out)
	}
}

// bootstrap limits Envoy's heap by the machine's memory and the container's limit, unless --max-heap is set.
func TestBootstrapLimitsHeap(t *testing.T) {
	t.Parallel()
	var info syscall.Sysinfo_t
	if err := syscall.Sysinfo(&info); err != nil {
		t.Fatal(err)
	}
	quarter := info.Totalram * uint64(info.Unit) / 4
	for flags, want := range map[string]uint64{
		"":                                    quarter,
		"--memory-limit=0":                    quarter,
		"--memory-limit=1Pi":                  quarter,
		"--memory-limit=268435456":            192 << 20,
		"--memory-limit=1Mi":                  32 << 20,
		"--memory-limit=256Mi --max-heap=1Ti": 1 << 40,
	} {
		code, out, text := registrar.Run(append([]string{"bootstrap", "--admin-path", filepath.Join(t.TempDir(), "admin.sock")}, strings.Fields(flags)...)...)
		if code != 0 || !strings.Contains(out, fmt.Sprintf(`"max_heap_size_bytes": "%d"`, want)) {
			t.Errorf("%q: status %d, %s; want a heap of %d bytes in\n%s", flags, code, text, want, out)
		}
	}
}
