package release

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/hex"
	"encoding/json"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const module = "github.com/portolan-mesh/portolan"

// emulators run the Linux programs of each architecture on any machine.
var emulators = map[string]string{"amd64": "qemu-x86_64", "arm64": "qemu-aarch64"}

// try runs a script in dir, with the checkout in $ROOT and its artifacts in $RELEASE.
func try(t *testing.T, dir, script string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "ROOT="+repo.Path("."), "RELEASE="+repo.Path("bin/release"))
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func run(t *testing.T, dir, script string) string {
	t.Helper()
	out, err := try(t, dir, script)
	if err != nil {
		t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return out
}

func readVersion(t *testing.T) string {
	t.Helper()
	return run(t, repo.Path("."), "scripts/release/version.sh")
}

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// wantVersion checks that each of the programs in dir starts and prints the version. The emulator may be empty.
func wantVersion(t *testing.T, dir, emulator, version string, programs ...string) {
	t.Helper()
	arguments := map[string]string{"registrar": "version", "portolan": "", "kubectl-portolan": "version --client"}
	for _, program := range programs {
		if out := run(t, dir, emulator+" ./"+program+" "+arguments[program]); !slices.Contains(strings.Fields(strings.ReplaceAll(out, ":", " ")), version) {
			t.Errorf("%s %s prints %q, want the version %s", emulator, program, out, version)
		}
	}
}

// The release has exactly the documented files, and a checksum for each.
func TestFiles(t *testing.T) {
	t.Parallel()
	v := readVersion(t)
	want := []string{"image.tar", "install.yaml", "krew.yaml", "portolan-" + v[1:] + ".tgz", "sbom.spdx.json"}
	for arch := range emulators {
		want = append(want, "portolan_"+v+"_linux_"+arch+".tar.gz", "kubectl-portolan_"+v+"_linux_"+arch+".tar.gz",
			"kubectl-portolan_"+v+"_darwin_"+arch+".tar.gz", "kubectl-portolan_"+v+"_windows_"+arch+".zip")
	}
	slices.Sort(want)
	for _, script := range []string{"ls | grep -vx checksums.txt", "sha256sum --check checksums.txt | sed 's/: OK$//'"} {
		if d := cmp.Diff(want, slices.Sorted(strings.FieldsSeq(run(t, repo.Path("bin/release"), script)))); d != "" {
			t.Errorf("%s (-want +got):\n%s", script, d)
		}
	}
}

// The programs in the archives and in the image start on both architectures.
func TestProgramsStart(t *testing.T) {
	t.Parallel()
	version := readVersion(t)
	for arch, emulator := range emulators {
		dir := t.TempDir()
		run(t, dir, `for archive in "$RELEASE"/*_linux_`+arch+`.tar.gz; do tar -xf "$archive"; done`)
		wantVersion(t, dir, emulator, version, "registrar", "portolan", "kubectl-portolan")
		run(t, dir, `skopeo --insecure-policy --override-arch `+arch+` copy "oci-archive:$RELEASE/image.tar" dir:image
			tar -xf image/"$(ls -S image | sed -n 1p)" # the layer
			cmp registrar usr/local/bin/registrar
			cmp portolan usr/local/bin/portolan
			`+emulator+` usr/local/bin/portolan-hold`)
	}
}

// Envoy for arm64 loads the module that the registrar for arm64 writes. The other tests run only this machine's architecture.
func TestModuleLoadsOnARM(t *testing.T) {
	t.Parallel()
	run(t, t.TempDir(), `tar -xf "$RELEASE"/portolan_*_linux_arm64.tar.gz
		qemu-aarch64 ./registrar bootstrap --output envoy.yaml --admin-path "$PWD/admin.sock"
		qemu-aarch64 -L /usr/aarch64-linux-gnu "$ROOT/bin/envoy-arm64" --mode validate --log-level warning -c envoy.yaml`)
}

// For each platform, the Krew manifest names an archive with that checksum, and a program in it for that platform.
func TestKrewManifest(t *testing.T) {
	t.Parallel()
	var manifest struct {
		Spec struct {
			Version   string
			Platforms []struct {
				Bin, URI, SHA256 string
				Selector         struct{ MatchLabels struct{ OS, Arch string } }
			}
		}
	}
	if err := yaml.Unmarshal(readFile(t, repo.Path("bin/release/krew.yaml")), &manifest); err != nil {
		t.Fatal(err)
	}
	if manifest.Spec.Version != readVersion(t) || len(manifest.Spec.Platforms) != 6 {
		t.Errorf("the manifest is %+v", manifest.Spec)
	}
	for _, p := range manifest.Spec.Platforms {
		archive, dir := repo.Path("bin/release/"+path.Base(p.URI)), t.TempDir()
		if sum := sha256.Sum256(readFile(t, archive)); hex.EncodeToString(sum[:]) != p.SHA256 {
			t.Errorf("%s does not have the checksum %s", p.URI, p.SHA256)
		}
		unpack := map[string]string{".gz": "tar -xf", ".zip": "busybox unzip"}[path.Ext(archive)]
		run(t, dir, unpack+` "$RELEASE/`+path.Base(p.URI)+`" && test -s LICENSE`)
		info, err := buildinfo.ReadFile(filepath.Join(dir, p.Bin))
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"GOOS=" + p.Selector.MatchLabels.OS + "\n", "GOARCH=" + p.Selector.MatchLabels.Arch + "\n"} {
			if !strings.Contains(info.String(), want) {
				t.Errorf("%s was not built with %s", p.URI, want)
			}
		}
	}
}

// The SBOM lists every module in the registrar, and has the time of the commit.
func TestSBOM(t *testing.T) {
	t.Parallel()
	type item struct{ Name, VersionInfo string }
	var sbom struct {
		CreationInfo struct{ Created string }
		Packages     []item
	}
	if err := json.Unmarshal(readFile(t, repo.Path("bin/release/sbom.spdx.json")), &sbom); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	committed := run(t, dir, `tar -xf "$RELEASE"/portolan_*_linux_arm64.tar.gz
		TZ=UTC git -C "$ROOT" log -1 --format=%cd --date=format-local:%FT%TZ`)
	if sbom.CreationInfo.Created != committed {
		t.Errorf("created %s, want %s", sbom.CreationInfo.Created, committed)
	}
	info, err := buildinfo.ReadFile(filepath.Join(dir, "registrar"))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range append(info.Deps, &info.Main) {
		if !slices.Contains(sbom.Packages, item{m.Path, m.Version}) {
			t.Errorf("the SBOM lacks %s %s", m.Path, m.Version)
		}
	}
}
