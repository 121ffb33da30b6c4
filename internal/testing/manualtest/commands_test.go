package manualtest

import (
	"go/ast"
	"path"
	"strings"
	"testing"
)

func TestCommands(t *testing.T) {
	const cobraFiles = "^internal/admin/command/"
	// A command with subcommands has a file of its name, which declares them.
	groups := map[string]bool{}
	groupOf := func(file string) string { return strings.TrimSuffix(path.Base(file), ".go") }
	each(cobraFiles, func(file string, call *ast.CallExpr) {
		if identifier(call.Fun) == "AddCommand" && !call.Ellipsis.IsValid() && groupOf(file) != "command" {
			groups[groupOf(file)] = true
		}
	})

	code := names{}
	add := func(file string, use ast.Expr) {
		switch name, _, _ := strings.Cut(text(file, use), " "); {
		case name == "" || name[0] == '-':
		case groups[groupOf(file)] && name != groupOf(file):
			code[groupOf(file)+" "+name] = file
		default:
			code[name] = file
		}
	}
	each(cobraFiles+"|^cmd/|^internal/standalone/cli/", func(file string, n ast.Node) {
		switch n := n.(type) {
		case *ast.CompositeLit:
			if identifier(n.Type) == "Command" {
				add(file, field(n, "Use"))
				add(file, field(n, "Name"))
			}
		case *ast.AssignStmt: // pause and resume
			if identifier(n.Lhs[0]) == "verb" && groupOf(file) == "pause" {
				add(file, n.Rhs[0])
			}
		case *ast.CallExpr: // the subcommands of removed
			if identifier(n.Fun) == "decideCommand" {
				add(file, n.Args[0])
			}
		case *ast.BinaryExpr: // args[0] == "members"
			if first, ok := n.X.(*ast.IndexExpr); ok && identifier(first.X) == "args" && strings.HasPrefix(file, "cmd/") {
				add(file, n.Y)
			}
		}
	})

	reference := names{}
	for line, place := range listed("commands.md", 0, "Commands") {
		words := strings.Fields(strings.TrimPrefix(line, "sidestep "))
		if reference[words[0]] = place; groups[words[0]] && len(words) > 1 {
			reference[words[0]+" "+words[1]] = place
		}
	}
	compare(t, code.without("sidestep help version"), reference)
}
