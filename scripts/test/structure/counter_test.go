package structure

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"
)

// declaration describes a package-level type with its methods, or a function.
type declaration struct {
	isType  bool
	methods map[string]bool
	// fields are the types of a struct's fields, without pointers and type arguments.
	fields []string
	// elements are the types that a struct holds in arrays, slices and maps.
	elements []string
	// uses are the unqualified identifiers in the declaration and in its methods.
	uses map[string]bool
	// mutexes are the names of a struct's fields of the types sync.Mutex and sync.RWMutex.
	mutexes map[string]bool
	// borrowers are the types that hold one of the mutexes or one of the methods.
	borrowers map[string]bool
	// exportedLocks counts the places that pass one of the mutexes to another package.
	exportedLocks int
}

// addUses records the identifiers in node, except for the names of fields, parameters and other packages' members.
func (d *declaration) addUses(node ast.Node) {
	ast.Inspect(node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			d.uses[n.Name] = true
		case *ast.SelectorExpr:
			d.addUses(n.X)
		case *ast.Field:
			d.addUses(n.Type)
		case *ast.KeyValueExpr:
			d.addUses(n.Value)
		default:
			return true
		}
		return false
	})
}

// declarations holds the declarations of one package by name.
type declarations map[string]*declaration

func newDeclarations(fset *token.FileSet, files ...*ast.File) declarations {
	ds := declarations{}
	for _, file := range files {
		ds.addFile(file)
	}
	ds.addLoans(fset, files)
	return ds
}

func (ds declarations) ensure(name string) *declaration {
	if ds[name] == nil {
		ds[name] = &declaration{methods: map[string]bool{}, uses: map[string]bool{}, mutexes: map[string]bool{}, borrowers: map[string]bool{}}
	}
	return ds[name]
}

func (ds declarations) addFile(file *ast.File) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			ds.addFunc(n)
		case *ast.TypeSpec:
			ds.addType(n)
		default:
			return true
		}
		return false
	})
}

func (ds declarations) addFunc(fn *ast.FuncDecl) {
	var d *declaration
	if fn.Recv == nil {
		d = ds.ensure(fn.Name.Name)
	} else {
		d = ds.ensure(findTypeName(fn.Recv.List[0].Type))
		d.methods[fn.Name.Name] = true
	}
	d.addUses(fn.Type)
	if fn.Body != nil {
		d.addUses(fn.Body)
	}
}

func (ds declarations) addType(spec *ast.TypeSpec) {
	d := ds.ensure(spec.Name.Name)
	d.isType = true
	d.addUses(spec.Type)
	if s, ok := spec.Type.(*ast.StructType); ok {
		for _, field := range s.Fields.List {
			d.fields = append(d.fields, findTypeName(field.Type))
			d.elements = append(d.elements, listElementTypes(field.Type)...)
			for _, name := range field.Names {
				d.mutexes[name.Name] = isMutex(field.Type)
			}
		}
	}
}

func isMutex(expr ast.Expr) bool {
	name := strings.TrimPrefix(types.ExprString(expr), "*")
	return name == "sync.Mutex" || name == "sync.RWMutex"
}

// listElementTypes returns the key and element types of a collection and of its nested collections.
func listElementTypes(expr ast.Expr) []string {
	switch e := expr.(type) {
	case *ast.ArrayType:
		return append(listElementTypes(e.Elt), findTypeName(e.Elt))
	case *ast.MapType:
		return append(listElementTypes(e.Value), findTypeName(e.Key), findTypeName(e.Value))
	}
	return nil
}

// findTypeName returns T for the expressions T, *T and *T[P], and "" for any other expression.
func findTypeName(expr ast.Expr) string {
	switch e := expr.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.StarExpr:
		return findTypeName(e.X)
	case *ast.IndexExpr:
		return findTypeName(e.X)
	case *ast.IndexListExpr:
		return findTypeName(e.X)
	}
	return ""
}

// collectUses adds to found the types that a declaration uses, directly or through the package's functions.
func (ds declarations) collectUses(name string, found map[string]bool) {
	for used := range ds[name].uses {
		if d := ds[used]; d != nil && !found[used] {
			found[used] = true
			if !d.isType {
				ds.collectUses(used, found)
			}
		}
	}
}

// countMethods counts the methods of a type and of the types that point back to it, and returns all these types. A type
// points back if a counted type uses it and it has a field of a counted type, or if it borrows from a counted type. Such a
// group is attributed to its largest type, and to a type that holds a collection of the largest type.
func (ds declarations) countMethods(name string) (count int, group []string) {
	group = []string{name}
	isCounted := func(other string) bool { return slices.Contains(group, other) }
	used := map[string]bool{}
	for pending := []string{name}; len(pending) > 0; pending = pending[1:] {
		current := ds[pending[0]]
		count += len(current.methods)
		ds.collectUses(pending[0], used)
		for _, other := range slices.Concat(slices.Sorted(maps.Keys(used)), slices.Sorted(maps.Keys(current.borrowers))) {
			d := ds[other]
			isPart := len(d.methods) <= len(ds[name].methods) || slices.Contains(ds[name].elements, other)
			if !isCounted(other) && isPart && (current.borrowers[other] || slices.ContainsFunc(d.fields, isCounted)) {
				group, pending = append(group, other), append(pending, other)
			}
		}
	}
	return count, group
}

// The methods of another type count only if the two types depend on each other, or share a mutex or a bound method.
func TestCountMethods(t *testing.T) {
	t.Parallel()
	const common = "package p; func (*T) A() {}; func (T) b() {}; func (part) c() {}; "
	for _, tt := range []struct {
		name, source string
		want         int
	}{
		{"independent part", "type T struct{ p *part }; type part struct{}", 2},
		{"user", "type T struct{}; type part struct{ t *T }", 2},
		{"field points back", "type T struct{ p []part }; type part struct{ t *T }", 3},
		{"embedded", "type T struct{ p part }; type part struct{ *T }", 3},
		{"created in a method", "type T struct{}; type part struct{ t *T }; func (t *T) d() { part{t}.c() }", 4},
		{"created in a function", "type T struct{}; type part struct{ t *T }; func (t *T) d() { f(t) }; func f(t *T) { part{t}.c() }", 4},
		{"indirect", "type T struct{ m middle }; type middle struct{ t *T; p part }; type part struct{ m *middle }", 3},
		{"generic", "type T struct{ g G[int] }; type G[P any] struct{ t *T }; func (*G[P]) d() {}", 3},
		{"other package", "type T struct{ p part }; type part struct{ t *testing.T }", 2},
		{"field with the name of a type", "type T struct{ part int }; type part struct{ t *T }; func (t T) d() { _ = T{part: t.part} }", 3},
		{"larger owner", "type T struct{ p *part }; type part struct{ t *T }; func (part) d() {}; func (part) e() {}", 2},
		{"larger part", "type T struct{ p []part }; type part struct{ t *T }; func (part) d() {}; func (part) e() {}", 5},
		{"one method for each build tag", "type T struct{}; func (T) b() {}", 2},
		{"mutex in a literal", "type T struct{ mu sync.Mutex }; type part struct{ l sync.Locker }; func f(t *T) { _ = &part{l: &t.mu} }", 3},
		{"mutex in an assignment", "type T struct{ mu sync.RWMutex }; type part struct{ l sync.Locker }; func f(p *part) { t := new(T); p.l = &t.mu }", 3},
		{"mutex through a constructor", "type T struct{ mu *sync.Mutex }; type part struct{}; func f(sync.Locker) *part; func g(t T) { f(t.mu) }", 3},
		{"other field", "type T struct{ n int }; type part struct{ n *int }; func f(t *T) { _ = part{&t.n} }", 2},
		{"bound method", "type T struct{}; type part struct{ f func() }; func f(t *T) { _ = part{t.b} }", 3},
		{"callback", "type T struct{}; type part struct{}; func (part) d(func()) {}; func f(t *T, p part) { p.d(t.b) }", 2},
	} {
		if got, group := parseSource(t, common+tt.source).countMethods("T"); got != tt.want {
			t.Errorf("%s: counted %d methods in %v, want %d", tt.name, got, group, tt.want)
		}
	}
}

// A mutex leaves its package in a literal, an assignment or a call, but not when it is locked or passed to a local function.
func TestCountExportedLocks(t *testing.T) {
	t.Parallel()
	const source = `package p; type T struct{ mu sync.Mutex }; func local(sync.Locker) {}
		func (t *T) f(c *other.Config) { _ = other.Config{Lock: &t.mu}; c.Lock = &t.mu; other.New(&t.mu, t.f); t.mu.Lock(); local(&t.mu) }`
	if got := parseSource(t, source)["T"].exportedLocks; got != 3 {
		t.Errorf("counted %d places, want 3", got)
	}
}

func parseSource(t *testing.T, source string) declarations {
	t.Helper()
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "", source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return newDeclarations(fset, file)
}
