package reference

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// source is a parsed Go file. The generators parse the code because they need its comments and its internal packages.
type source struct {
	path      string
	file      *ast.File
	positions *token.FileSet
	// values has the declaration of each constant and variable that has a value, by its name.
	values map[string]*ast.ValueSpec
}

// listSources returns the paths of the registrar's Go files, without tests.
func listSources(t *testing.T) (files []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(repo.Path(".")), "registrar", func(file string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go") {
			files = append(files, file)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func parseSource(t *testing.T, path string) source {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, repo.Path(path), nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	s := source{path: path, file: file, positions: positions, values: map[string]*ast.ValueSpec{}}
	for node := range ast.Preorder(file) {
		decl, ok := node.(*ast.GenDecl)
		if !ok {
			continue
		}
		for _, spec := range decl.Specs {
			if value, ok := spec.(*ast.ValueSpec); ok && len(value.Values) == 1 {
				if !decl.Lparen.IsValid() {
					value.Doc = decl.Doc
				}
				s.values[value.Names[0].Name] = value
			}
		}
	}
	return s
}

// evaluateString returns the value of an expression of string literals and the file's constants.
func (s source) evaluateString(t *testing.T, expr ast.Expr) string {
	t.Helper()
	switch e := expr.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return text
		}
	case *ast.BinaryExpr:
		return s.evaluateString(t, e.X) + s.evaluateString(t, e.Y)
	case *ast.Ident:
		if value := s.values[e.Name]; value != nil {
			return s.evaluateString(t, value.Values[0])
		}
	}
	t.Fatalf("%s: replace %s with a string literal, or a constant of that file", s.path, types.ExprString(expr))
	return ""
}

// describeConstants returns the description of each string constant whose name has the prefix, by the constant's value. The
// description is the first paragraph of the comment, without the name and a following "is" or "means that".
func (s source) describeConstants(t *testing.T, prefix string) map[string]string {
	t.Helper()
	descriptions := map[string]string{}
	for name, value := range s.values {
		if !strings.HasPrefix(name, prefix) {
			continue
		}
		paragraph, _, _ := strings.Cut(value.Doc.Text(), "\n\n")
		text, ok := strings.CutPrefix(strings.Join(strings.Fields(paragraph), " "), name+" ")
		if !ok {
			t.Errorf("%s: %s needs a comment that starts with its name and a space, for the reference", s.path, name)
		}
		descriptions[s.evaluateString(t, value.Values[0])] = capitalize(strings.TrimPrefix(strings.TrimPrefix(text, "is "), "means that "))
	}
	return descriptions
}

// findCommentAbove returns the comment that ends on the line before a node, as one line. It is empty if there is none.
func (s source) findCommentAbove(node ast.Node) string {
	line := s.positions.Position(node.Pos()).Line
	for _, comment := range s.file.Comments {
		if s.positions.Position(comment.End()).Line == line-1 {
			return strings.Join(strings.Fields(comment.Text()), " ")
		}
	}
	return ""
}

// indexFields returns the values of a struct literal by field name.
func indexFields(literal *ast.CompositeLit) map[string]ast.Expr {
	fields := map[string]ast.Expr{}
	for _, element := range literal.Elts {
		if field, ok := element.(*ast.KeyValueExpr); ok {
			fields[types.ExprString(field.Key)] = field.Value
		}
	}
	return fields
}
