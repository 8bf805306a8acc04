package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// maxMethods limits a type together with the types that point back to it. Without it, the limits on the length of
// functions and files only move the growth into types.
const maxMethods = 60

// exceptions are the types that exceed maxMethods. Never add an entry or raise a count.
var exceptions = map[string]int{
	"registrar/internal/mesh/publisher.Publisher": 83,
}

// No type exceeds maxMethods, and each exception has exactly its listed count. With -v, the test lists the large types.
func TestMethodLimit(t *testing.T) {
	t.Parallel()
	unused := maps.Clone(exceptions)
	for dir, ds := range parsePackages(t) {
		for name := range ds {
			id := dir + "." + name
			count, types := ds.countMethods(name)
			if count > maxMethods/2 {
				t.Logf("%s: %d methods in %v", id, count, types)
			}
			if count <= maxMethods {
				continue
			}
			delete(unused, id)
			switch limit := max(maxMethods, exceptions[id]); {
			case count > limit:
				t.Errorf("%s has %d methods in %v, and its limit is %d: move a responsibility to a type that does not point back to it", id, count, types, limit)
			case count < limit:
				t.Errorf("%s has %d methods: lower its exception from %d", id, count, limit)
			}
		}
	}
	for id := range unused {
		t.Errorf("%s does not exceed %d methods: remove its exception", id, maxMethods)
	}
}

// exportedLocks counts the places in which a type passes its mutex to another package, whose methods TestMethodLimit cannot
// attribute to it. The timers of packages routetable and slowstart run under the lock of either publisher.
var exportedLocks = map[string]int{
	"registrar/internal/mesh/publisher.Publisher":      2,
	"registrar/internal/mesh/publisher/kube.Publisher": 2,
}

// No type avoids maxMethods by moving methods to another package together with a pointer to its mutex.
func TestExportedLocks(t *testing.T) {
	t.Parallel()
	found := map[string]int{}
	for dir, ds := range parsePackages(t) {
		for name, d := range ds {
			if d.exportedLocks > 0 {
				found[dir+"."+name] = d.exportedLocks
			}
		}
	}
	if !maps.Equal(found, exportedLocks) {
		t.Errorf("mutexes leave their packages in %v, want %v: give the other type separate state and a separate mutex", found, exportedLocks)
	}
}

// parsePackages returns the declarations in each directory, for all build tags, without tests and generated files.
func parsePackages(t *testing.T) map[string]declarations {
	t.Helper()
	fset, files := token.NewFileSet(), map[string][]*ast.File{}
	visit := func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(fset, repo.Path(name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil || ast.IsGenerated(file) {
			return err
		}
		files[path.Dir(name)] = append(files[path.Dir(name)], file)
		return nil
	}
	for _, root := range []string{"api", "plugins", "registrar", "scripts"} {
		if err := fs.WalkDir(os.DirFS(repo.Path(".")), root, visit); err != nil {
			t.Fatal(err)
		}
	}
	packages := map[string]declarations{}
	for dir := range files {
		packages[dir] = newDeclarations(fset, files[dir]...)
	}
	return packages
}
