// Package labeled reads and encodes the file that lists the namespaces and pods whose labels ask for the mesh.
//
// After a reboot, pods can start before the registrar. The plugin sees no labels and cannot ask the Kubernetes API, so
// the registrar keeps this file in its state directory. The listed pods wait for the registrar.
package labeled

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// maxSize limits how much of the file is read. It fits more than 100,000 namespaces.
const maxSize = 8 << 20

// Use says what a pod uses the mesh for.
type Use string

// The uses. The values are stored.
const (
	// None means that the pod stays outside the mesh.
	None Use = ""
	// Hostnames means that the pod joins by aether.io/managed, whatever its aether.io/services.
	Hostnames Use = "hostnames"
	// Services means that the pod joins only by aether.io/services.
	Services Use = "services"
)

// List holds the use of each labeled namespace by its name. It also has "namespace/name" for each pod of this node whose
// use differs from its namespace's.
type List map[string]Use

// Path returns the path of the file in the registrar's state directory.
func Path(stateDir string) string { return filepath.Join(stateDir, "labeled") }

// Encode returns the content of the file: a JSON object, so that a truncated file is invalid.
func (l List) Encode() ([]byte, error) {
	text, err := json.MarshalIndent(l, "", "  ")
	return append(text, '\n'), err
}

// Read returns the list in a state directory. A missing file is an empty list. After an error, the caller must assume
// that every pod is labeled.
func Read(stateDir string) (List, error) {
	// O_NONBLOCK keeps a FIFO from blocking the plugin.
	f, err := os.OpenFile(Path(stateDir), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	var list List
	if err := json.NewDecoder(io.LimitReader(f, maxSize)).Decode(&list); err != nil {
		return nil, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	return list, nil
}

// Covers reports whether the pod of an ADD asks for the mesh by a label or by the annotation aether.io/services. The
// runtime's copy of that annotation takes precedence, because the pod may be newer than the list.
func (l List) Covers(req *cniv1.AddRequest) bool {
	namespace, name := req.GetCniArgs()[cniv1.ArgNamespace], req.GetCniArgs()[cniv1.ArgName]
	use, ok := l[namespace+"/"+name]
	if !ok {
		use = l[namespace]
	}
	optIn, err := annotation.ParseServices(req.GetAnnotations()[annotation.KeyServices])
	if err != nil { // the annotation is missing or invalid
		return use != None
	}
	return optIn == annotation.Joined || use == Hostnames
}
