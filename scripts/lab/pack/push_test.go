package main

import (
	"debug/elf"
	"encoding/binary"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

// password is a keychain with the same password for every registry.
type password string

const validPassword password = "secret"

func (p password) Resolve(authn.Resource) (authn.Authenticator, error) {
	return &authn.Basic{Username: "user", Password: string(p)}, nil
}

// startRegistry returns the address of a registry that requires validPassword.
func startRegistry(t *testing.T) string {
	t.Helper()
	images := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, got, _ := r.BasicAuth(); password(got) != validPassword {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		images.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// writeProgram writes an ELF file that consists of its header.
func writeProgram(t *testing.T, machine elf.Machine) string {
	t.Helper()
	header := elf.Header64{Machine: uint16(machine), Version: uint32(elf.EV_CURRENT)}
	copy(header.Ident[:], append([]byte(elf.ELFMAG), byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), byte(elf.EV_CURRENT)))
	data, err := binary.Append(nil, binary.LittleEndian, header)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "registrar")
	if err := os.WriteFile(path, data, 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// One tag has a valid image for each architecture among the programs.
func TestPush(t *testing.T) {
	t.Parallel()
	o := options{push: startRegistry(t) + "/portolan:v1", compress: true, keychain: validPassword}
	if err := o.pack([]string{writeProgram(t, elf.EM_AARCH64), writeProgram(t, elf.EM_X86_64)}); err != nil {
		t.Fatal(err)
	}
	tag, err := parseTag(o.push)
	if err != nil {
		t.Fatal(err)
	}
	index, err := remote.Index(tag, remote.WithAuthFromKeychain(validPassword))
	if err != nil {
		t.Fatal(err)
	}
	if err := validate.Index(index); err != nil {
		t.Error(err)
	}
	manifest, err := index.IndexManifest()
	if err != nil {
		t.Fatal(err)
	}
	var platforms []string
	for _, image := range manifest.Manifests {
		platforms = append(platforms, image.Platform.String())
	}
	if want := []string{"linux/amd64", "linux/arm64"}; !slices.Equal(platforms, want) {
		t.Errorf("the platforms are %v, want %v", platforms, want)
	}
}

// The check that precedes the build detects a wrong password, and says how to log in.
func TestCheckPush(t *testing.T) {
	t.Parallel()
	address := startRegistry(t)
	if err := checkPush(address+"/portolan:v1", validPassword); err != nil {
		t.Error(err)
	}
	if err := checkPush(address+"/portolan:v1", password("wrong")); err == nil || !strings.Contains(err.Error(), "docker login "+address) {
		t.Errorf("got %v, want the command to log in", err)
	}
}

// Neither the registry nor the tag has a default.
func TestIncompleteNames(t *testing.T) {
	t.Parallel()
	for _, image := range []string{"", "portolan:v1", "team/portolan:v1", "example.org/portolan", "example.org:5000/portolan", "example.org/Portolan:v1", "https://example.org/portolan:v1"} {
		if tag, err := parseTag(image); err == nil || !strings.Contains(err.Error(), strconv.Quote(image)) {
			t.Errorf("%q: got %v, %v; want an error with the name", image, tag, err)
		}
	}
}
