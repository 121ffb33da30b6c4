package manualtest

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"
)

var repository = os.DirFS("../../..")

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func read(name string) string { return string(must(fs.ReadFile(repository, name))) }

var allFiles = sync.OnceValue(func() (names []string) {
	err := fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.Type().IsRegular():
			names = append(names, name)
		case d.IsDir() && name != "." && (d.Name()[0] == '.' || name == "dist" || d.Name() == "node_modules"):
			return fs.SkipDir
		}
		return nil
	})
	return must(names, err)
})

// files returns the repository's files whose paths match a regular expression.
func files(pattern string) (names []string) {
	wanted := regexp.MustCompile(pattern)
	for _, name := range allFiles() {
		if wanted.MatchString(name) {
			names = append(names, name)
		}
	}
	return names
}

// source is the product's parsed code, without tests and tools.
type source struct {
	files map[string]*ast.File
	// values and functions hold the top-level declarations by "package.Name".
	values    map[string]ast.Expr
	functions map[string]*ast.FuncDecl
}

var product = sync.OnceValue(func() *source {
	s := &source{map[string]*ast.File{}, map[string]ast.Expr{}, map[string]*ast.FuncDecl{}}
	skipped := regexp.MustCompile(`_test\.go$|test/|testdata/|^(hack|config|internal/testing)/`)
	for _, name := range files(`\.go$`) {
		if skipped.MatchString(name) {
			continue
		}
		f := must(parser.ParseFile(token.NewFileSet(), name, read(name), parser.SkipObjectResolution))
		s.files[name] = f
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if key := packageOf(name) + "." + n.Name.Name; n.Recv == nil || s.functions[key] == nil {
					s.functions[key] = n
				}
				return false
			case *ast.ValueSpec:
				for i, v := range n.Values {
					s.values[packageOf(name)+"."+n.Names[i].Name] = v
				}
				return false
			}
			return true
		})
	}
	return s
})

func packageOf(file string) string { return path.Base(path.Dir(file)) }

// each visits the nodes of type N in the product's files whose paths match a regular expression.
func each[N ast.Node](pattern string, visit func(file string, n N)) {
	for _, name := range files(pattern) {
		if f := product().files[name]; f != nil {
			for n := range ast.Preorder(f) {
				if n, ok := n.(N); ok {
					visit(name, n)
				}
			}
		}
	}
}

var durations = map[string]time.Duration{"time.Second": time.Second, "time.Minute": time.Minute, "time.Hour": time.Hour}

// named returns the value of the constant "package.Name", which is unknown if there is none.
func named(name string) constant.Value {
	if d, ok := durations[name]; ok {
		return constant.MakeInt64(int64(d))
	}
	pkg, _, _ := strings.Cut(name, ".")
	return evaluate(pkg, product().values[name])
}

func evaluate(pkg string, e ast.Expr) constant.Value {
	switch e := e.(type) {
	case *ast.BasicLit:
		return constant.MakeFromLiteral(e.Value, e.Kind, 0)
	case *ast.Ident:
		return named(pkg + "." + e.Name)
	case *ast.SelectorExpr:
		if other := identifier(e.X); other != pkg {
			return named(other + "." + e.Sel.Name)
		}
	case *ast.BinaryExpr:
		switch x, y := evaluate(pkg, e.X), evaluate(pkg, e.Y); {
		case x.Kind() != y.Kind():
		case e.Op == token.SHL && x.Kind() == constant.Int:
			bits, _ := constant.Uint64Val(y)
			return constant.Shift(x, e.Op, uint(bits))
		case e.Op == token.ADD, e.Op == token.MUL && x.Kind() == constant.Int:
			return constant.BinaryOp(x, e.Op, y)
		}
	}
	return constant.MakeUnknown()
}

// text returns the value of a constant string expression, or "".
func text(file string, e ast.Expr) string {
	if v := evaluate(packageOf(file), e); v.Kind() == constant.String {
		return constant.StringVal(v)
	}
	return ""
}

// identifier returns X for X and for anything.X, and otherwise "".
func identifier(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

// field returns a field's value in a struct literal, or nil.
func field(literal *ast.CompositeLit, name string) ast.Expr {
	for _, e := range literal.Elts {
		if pair, ok := e.(*ast.KeyValueExpr); ok && identifier(pair.Key) == name {
			return pair.Value
		}
	}
	return nil
}

// literals returns the string literals in the matching files, and the sums of constant strings.
func literals(pattern string) names {
	found := names{}
	each(pattern, func(file string, e ast.Expr) {
		switch e.(type) {
		case *ast.BasicLit, *ast.BinaryExpr:
			found[text(file, e)] = file
		}
	})
	return found
}

var allLiterals = sync.OnceValue(func() names { return literals(".") })
