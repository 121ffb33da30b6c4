package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// module type-checks the declarations in a source tree. Nothing in the tree is compiled: other modules' packages come from the build
// cache, in the versions that the working directory's module requires.
type module struct {
	path, dir string
	public    []*types.Package // the packages that other modules can import

	fset     *token.FileSet
	sources  map[string]*build.Package
	checked  map[string]*types.Package
	compiled map[string]string // the file with each dependency's export data
	foreign  types.Importer
}

func load(dir string) (*module, error) {
	text, err := os.ReadFile(filepath.Join(dir, "go.mod"))
	if err != nil {
		return nil, err
	}
	name := regexp.MustCompile(`(?m)^module (\S+)`).FindSubmatch(text)
	if name == nil {
		return nil, fmt.Errorf("%s/go.mod names no module", dir)
	}
	m := &module{
		path: string(name[1]), dir: dir, fset: token.NewFileSet(),
		sources: map[string]*build.Package{}, checked: map[string]*types.Package{}, compiled: map[string]string{},
	}
	public, err := m.findPublic()
	if err != nil {
		return nil, err
	}
	if err := m.findCompiled(); err != nil {
		return nil, err
	}
	for _, name := range public {
		p, err := m.Import(name)
		if err != nil {
			return nil, err
		}
		m.public = append(m.public, p)
	}
	return m, nil
}

func (m *module) owns(pkg string) bool { return strings.HasPrefix(pkg+"/", m.path+"/") }

func (m *module) findPublic() (public []string, err error) {
	err = fs.WalkDir(os.DirFS(m.dir), ".", func(dir string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		if name := d.Name(); dir != "." && (dir == "hack" || name == "internal" || name == "testdata" || name[0] == '.' || name[0] == '_') {
			return fs.SkipDir
		}
		p, err := build.ImportDir(filepath.Join(m.dir, dir), 0)
		if _, empty := errors.AsType[*build.NoGoError](err); empty || err == nil && (p.IsCommand() || len(p.GoFiles) == 0) {
			return nil
		}
		public = append(public, path.Join(m.path, dir))
		return m.findImports(path.Join(m.path, dir))
	})
	return public, err
}

// findImports adds a package, and all that it imports, to m.sources or m.compiled.
func (m *module) findImports(pkg string) error {
	if !m.owns(pkg) {
		m.compiled[pkg] = ""
		return nil
	}
	if m.sources[pkg] != nil {
		return nil
	}
	p, err := build.ImportDir(filepath.Join(m.dir, strings.TrimPrefix(pkg, m.path)), 0)
	m.sources[pkg] = p
	for _, imported := range p.Imports {
		err = errors.Join(err, m.findImports(imported))
	}
	return err
}

func (m *module) findCompiled() error {
	// Without any package, "go list" would compile the working directory.
	list := exec.Command("go", slices.AppendSeq([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}", "unsafe"}, maps.Keys(m.compiled))...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return fmt.Errorf("compile the dependencies: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		pkg, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		m.compiled[pkg] = file
	}
	m.foreign = importer.ForCompiler(m.fset, "gc", func(pkg string) (io.ReadCloser, error) { return os.Open(m.compiled[pkg]) })
	return nil
}

// Import implements types.Importer.
func (m *module) Import(pkg string) (_ *types.Package, err error) {
	source := m.sources[pkg]
	if source == nil {
		return m.foreign.Import(pkg)
	}
	if p, begun := m.checked[pkg]; p != nil {
		return p, nil
	} else if begun {
		return nil, fmt.Errorf("%s is in an import cycle", pkg)
	}
	m.checked[pkg] = nil
	files := make([]*ast.File, len(source.GoFiles))
	for i, name := range source.GoFiles {
		if files[i], err = parser.ParseFile(m.fset, filepath.Join(source.Dir, name), nil, parser.SkipObjectResolution); err != nil {
			return nil, err
		}
	}
	config := types.Config{Importer: m, IgnoreFuncBodies: true}
	p, err := config.Check(pkg, m.fset, files, nil)
	if err != nil {
		return nil, err
	}
	m.checked[pkg] = p
	return p, nil
}

var foreignType = regexp.MustCompile(`([\w./-]+)\.(\w+)`)

// resolveAliases replaces the types in a released entry that a dependency has since moved, leaving an alias, by their names of today.
func (m *module) resolveAliases(entry string) string {
	return foreignType.ReplaceAllStringFunc(entry, func(name string) string {
		parts := foreignType.FindStringSubmatch(name)
		if m.compiled[parts[1]] == "" {
			return name
		}
		p, err := m.foreign.Import(parts[1])
		if err != nil {
			return name
		}
		if o, isType := p.Scope().Lookup(parts[2]).(*types.TypeName); isType && o.IsAlias() {
			if t, isNamed := types.Unalias(o.Type()).(*types.Named); isNamed {
				return types.TypeString(t, nil)
			}
		}
		return name
	})
}
