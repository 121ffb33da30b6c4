package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Only route.go may modify the engine's LegState. This test relies on the convention that a LegState field is named "at".
func TestOnlyRouteSetsTheLeg(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../../channel/internal/engine/*.go")
	if err != nil {
		t.Fatal(err)
	}
	inRoute := 0
	for _, name := range files {
		switch writes := legWrites(t, name, nil); {
		case filepath.Base(name) == "route.go":
			inRoute = len(writes)
		case len(writes) > 0 && !strings.HasSuffix(name, "_test.go"):
			t.Errorf("the state of the leg is written at %v\n\tinstead: return an outcome, and have engine/route.go act on it", writes)
		}
	}
	if inRoute == 0 {
		t.Error("engine/route.go sets no leg: the rule sees nothing")
	}
}

func TestTheRuleOfTheLegSeesWrites(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]int{
		"func f(t *task) { t.at.leg = ToSpill }":               1,
		"func f(t *task) { t.at = LegState{} }":                1,
		"func f(s *sender) { s.at.tried.Attempts++ }":          1,
		"func f(t *task) { x, t.at.part = 1, nil }":            1,
		"func f(t *task) { p := &t.at.tried }":                 1,
		"func (l *LegState) f() { *l = LegState{} }":           1,
		"func f(l *LegState) { l.uid = uid }":                  1,
		"func f(t *task) { at := &t.at; at.leg = ToReply }":    1,
		"func f(t *task) { at := t.at.tried; at.Attempts++ }":  0,
		"func f(t *task) { g(&t.at, &t.at.failed.result) }":    0,
		"func f(t *task) { at := time.Now(); at = at.Add(1) }": 0,
	} {
		if got := legWrites(t, "x.go", "package x\n"+code); len(got) != want {
			t.Errorf("%s: found %v, want %d", code, got, want)
		}
	}
}

// legWrites returns the positions at which a file assigns to a LegState, or stores a pointer into a LegState in a variable.
func legWrites(t *testing.T, name string, source any) (found []string) {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	var pointers []string // the names of the current function's *LegState parameters and receiver
	check := func(e ast.Expr) {
		if isInLegState(e, pointers) {
			found = append(found, positions.Position(e.Pos()).String())
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			pointers = nil
		case *ast.Field:
			if p, ok := n.Type.(*ast.StarExpr); ok && isName(p.X, "LegState") {
				for _, id := range n.Names {
					pointers = append(pointers, id.Name)
				}
			}
		case *ast.IncDecStmt:
			check(n.X)
		case *ast.AssignStmt:
			for _, e := range n.Lhs {
				check(e)
			}
			for _, e := range n.Rhs {
				if address, ok := e.(*ast.UnaryExpr); ok && address.Op == token.AND {
					check(address.X)
				}
			}
		}
		return true
	})
	return found
}

func isInLegState(e ast.Expr, pointers []string) bool {
	switch e := e.(type) {
	case *ast.SelectorExpr:
		return e.Sel.Name == "at" || isInLegState(e.X, pointers)
	case *ast.StarExpr:
		return isInLegState(e.X, pointers)
	}
	return isName(e, pointers...)
}

func isName(e ast.Expr, names ...string) bool {
	id, ok := e.(*ast.Ident)
	return ok && slices.Contains(names, id.Name)
}
