package release

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// cloneCheckout clones the checkout's commit from a git URL, and returns the clone. It gets the tools that are already built.
func cloneCheckout(t *testing.T, gitFlags string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, dir, `umask 077
		git clone --quiet `+gitFlags+` "file://$ROOT" .
		git checkout --quiet --detach "$(git -C "$ROOT" rev-parse HEAD)"
		mkdir bin
		cp "$ROOT"/bin/{goreleaser,helm,syft} bin/`)
	return dir
}

// A second build is identical, although it has another directory, time, time zone, umask and number of CPUs, and
// an untracked file.
func TestReproducible(t *testing.T) {
	t.Parallel()
	dir := cloneCheckout(t, "")
	run(t, dir, "touch registrar/deploy/chart/untracked; umask 077; TZ=Asia/Tokyo GOMAXPROCS=8 make release")
	if d := cmp.Diff(run(t, repo.Path("bin/release"), "sha256sum *"), run(t, dir, "cd bin/release; sha256sum *")); d != "" {
		t.Errorf("(-first build +second build):\n%s", d)
	}
}

// The artifacts of a tagged commit have the highest tag's version, and the addresses that the maintainer passes.
func TestTaggedRelease(t *testing.T) {
	t.Parallel()
	dir := cloneCheckout(t, "--no-tags")
	run(t, dir, `git -c user.name=test -c user.email=test@example.org tag -m candidate v0.99.1-rc.1
		git tag v0.99.1
		make release RELEASE_URL=https://example.org/v0.99.1/ IMAGE_REPOSITORY=registry.example.org/mesh
		cd bin/release
		for archive in *_v0.99.1_linux_`+runtime.GOARCH+`.tar.gz; do tar -xf "$archive"; done`)
	release := filepath.Join(dir, "bin/release")
	wantVersion(t, release, "", "v0.99.1", "registrar", "portolan", "kubectl-portolan")
	for script, want := range map[string]string{
		"../helm show chart portolan-0.99.1.tgz": "appVersion: v0.99.1\n",
		"cat install.yaml":                       "image: \"registry.example.org/mesh:v0.99.1\"\n        imagePullPolicy: IfNotPresent\n",
		"tar -xOf image.tar index.json":          `"registry.example.org/mesh:v0.99.1"`,
		"cat krew.yaml":                          "uri: https://example.org/v0.99.1/kubectl-portolan_v0.99.1_windows_arm64.zip\n",
	} {
		if out := run(t, release, script); !strings.Contains(out, want) {
			t.Errorf("%s lacks %q:\n%.2000s", script, want, out)
		}
	}
}

// make release refuses what it cannot build faithfully, and keeps the previous artifacts.
func TestRefusedRelease(t *testing.T) {
	t.Parallel()
	dir := cloneCheckout(t, "--no-tags")
	run(t, dir, "mkdir bin/release; touch bin/release/previous")
	for _, tt := range []struct{ script, want string }{
		{"make release IMAGE_REPOSITORY=a.example/b:v1", "IMAGE_REPOSITORY=a.example/b:v1: use"},
		{"make release RELEASE_URL=example.org", "RELEASE_URL=example.org: use"},
		{"git tag v1.02.3; make release", "v1.02.3 is not a version"},
		{"echo >> README.md; make release", "M README.md"},
	} {
		if out, err := try(t, dir, tt.script); err == nil || !strings.Contains(out, tt.want) {
			t.Errorf("%s: got %v, want an error with %q:\n%s", tt.script, err, tt.want, out)
		}
	}
	run(t, dir, "test -e bin/release/previous")
}

// go install builds the three programs from a module proxy, and they report the module's version.
func TestGoInstall(t *testing.T) {
	t.Parallel()
	const version = "v0.99.2"
	dir := t.TempDir()
	// The test's own module cache keeps this version out of the machine's. The machine's serves the dependencies.
	// A module zip has no nested modules.
	run(t, dir, `versions=$PWD/proxy/`+module+`/@v
		mkdir -p "$versions"
		echo `+version+` > "$versions/list"
		echo '{"Version": "`+version+`"}' > "$versions/`+version+`.info"
		git -C "$ROOT" show HEAD:go.mod > "$versions/`+version+`.mod"
		nested=$(git -C "$ROOT" ls-files '*/go.mod' | sed 's,^,:!,; s,/go.mod$,,')
		git -C "$ROOT" archive --format=zip --prefix=`+module+`@`+version+`/ HEAD -- . $nested > "$versions/`+version+`.zip"
		export GOPROXY="file://$PWD/proxy,file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)"
		export GOMODCACHE=$PWD/modules GOBIN=$PWD GOSUMDB=off GOFLAGS='-modcacherw -trimpath -gcflags=all=-dwarf=false'
		go install `+module+`/{plugins/portolan,registrar,registrar/kubectl-portolan}@`+version)
	wantVersion(t, dir, "", version, "registrar", "portolan", "kubectl-portolan")
}
