// Package protected reads and encodes the file that lists the namespaces and pods with an access rule.
//
// Such a pod waits for the registrar, even if no label that the plugin knows of asks for the mesh. The plugin cannot ask
// the Kubernetes API, so the registrar keeps this file in its state directory.
package protected

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/annotation"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// maxSize limits how much of the file is read. It fits more than 100,000 namespaces.
const maxSize = 8 << 20

// List holds the names of the namespaces that have an access rule, and "namespace/name" for each pod of this node that
// has its own rule.
type List []string

// Path returns the path of the file in the registrar's state directory.
func Path(stateDir string) string { return filepath.Join(stateDir, "protected") }

// Encode returns the content of the file: a JSON array, so that a truncated file is invalid.
func (l List) Encode() ([]byte, error) {
	text, err := json.MarshalIndent(append(List{}, l...), "", "  ")
	return append(text, '\n'), err
}

// Read returns the list in a state directory. A missing file is an empty list. After an error, the caller must assume
// that every pod has a rule.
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
	list, err := decode(f)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	return list, nil
}

func decode(r io.Reader) (list List, err error) {
	text, err := io.ReadAll(io.LimitReader(r, maxSize))
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &list); err != nil {
		return nil, err
	}
	if list == nil {
		return nil, errors.New("not a JSON array")
	}
	return list, nil
}

// Covers reports whether the pod of an ADD has an access rule, or may have one, according to the list and the runtime's
// copy of its annotations. The list's entry for a pod counts only if the runtime passes no annotations, because it may
// belong to an earlier pod with the same name.
func (l List) Covers(req *cniv1.AddRequest) bool {
	namespace, name := req.GetCniArgs()[cniv1.ArgNamespace], req.GetCniArgs()[cniv1.ArgName]
	if slices.Contains(l, namespace) {
		return true
	}
	if req.GetAnnotationsKnown() {
		return annotation.HasRule(req.GetAnnotations(), false)
	}
	return slices.Contains(l, namespace+"/"+name)
}
