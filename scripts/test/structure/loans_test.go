package structure

import (
	"go/ast"
	"go/token"
	"go/types"
)

// loanFinder finds the types that hold another type's mutex or its bound method. Such a type works on the other
// type's state without a field that points back to it.
type loanFinder struct {
	ds   declarations
	info *types.Info
}

// addLoans records the borrowers in the files of one package, which must already be in ds.
func (ds declarations) addLoans(fset *token.FileSet, files []*ast.File) {
	f := loanFinder{ds: ds, info: &types.Info{
		Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{},
		Selections: map[*ast.SelectorExpr]*types.Selection{},
	}}
	// Only the package's own types matter. Without an importer the check is fast, and all other types are invalid.
	config := types.Config{Error: func(error) {}}
	_, _ = config.Check("", fset, files, f.info)
	for _, file := range files {
		ast.Inspect(file, f.visit)
	}
}

func (f loanFinder) visit(node ast.Node) bool {
	switch n := node.(type) {
	case *ast.CompositeLit:
		f.addStored(f.info.TypeOf(n), n.Elts...)
	case *ast.AssignStmt:
		for i, target := range n.Lhs {
			if field, ok := target.(*ast.SelectorExpr); ok && len(n.Lhs) == len(n.Rhs) {
				f.addStored(f.info.TypeOf(field.X), n.Rhs[i])
			}
		}
	case *ast.CallExpr:
		// A function that returns a type is taken for its constructor.
		if callee, ok := f.info.TypeOf(n.Fun).(*types.Signature); !ok {
			f.addStored(nil, n.Args...)
		} else if callee.Results().Len() > 0 {
			f.addStored(callee.Results().At(0).Type(), n.Args...)
		}
	}
	return true
}

// addStored records the mutexes and bound methods among the values that a holder receives.
func (f loanFinder) addStored(holder types.Type, values ...ast.Expr) {
	borrower := f.findLocalName(holder)
	for _, value := range values {
		if pair, ok := value.(*ast.KeyValueExpr); ok {
			value = pair.Value
		}
		if address, ok := value.(*ast.UnaryExpr); ok {
			value = address.X
		}
		owner, member := f.findMember(value)
		switch {
		case owner == nil:
		case borrower != "" && (owner.mutexes[member] || owner.methods[member]):
			owner.borrowers[borrower] = true
		case owner.mutexes[member]:
			owner.exportedLocks++
		}
	}
}

// findMember returns the type of x and the name for an expression x.name, or nil if the package does not declare that type.
func (f loanFinder) findMember(expr ast.Expr) (owner *declaration, member string) {
	if selector, ok := expr.(*ast.SelectorExpr); ok && f.info.Selections[selector] != nil {
		return f.ds[f.findLocalName(f.info.Selections[selector].Recv())], selector.Sel.Name
	}
	return nil, ""
}

// findLocalName returns T for the package's types T and *T, and "" for any other type.
func (f loanFinder) findLocalName(t types.Type) string {
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	if named, ok := t.(*types.Named); ok && f.ds[named.Obj().Name()] != nil {
		return named.Obj().Name()
	}
	return ""
}
