package main

import (
	"bytes"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// within returns the modules that are linked into a program, from its build info.
func within(p program) ([]*debug.Module, string, error) {
	info, err := buildinfo.ReadFile(p.path)
	if err != nil {
		return nil, "", fmt.Errorf("what %s for %s is made of: %w", p.name, p.platform, err)
	}
	modules := make([]*debug.Module, 0, len(info.Deps))
	for _, m := range info.Deps {
		if m.Replace != nil {
			m = m.Replace
		}
		modules = append(modules, m)
	}
	return modules, info.GoVersion, nil
}

// terms returns the license files that must be distributed with the programs.
func (r *release) terms(programs []program) ([]file, error) {
	ours, err := os.ReadFile(filepath.Join(r.root, "LICENSE"))
	if err != nil {
		return nil, err
	}
	others, err := licenses(programs)
	if err != nil {
		return nil, err
	}
	return []file{{"LICENSE", 0o644, ours}, {"LICENSES-OF-OTHERS", 0o644, others}}, nil
}

// licenses concatenates the license texts of all modules in the programs.
func licenses(programs []program) ([]byte, error) {
	cache, err := exec.Command("go", "env", "GOMODCACHE", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("ask for Go's folders: %w", err)
	}
	folders := strings.Split(strings.TrimSpace(string(cache)), "\n")
	texts := map[string]string{"Go": filepath.Join(folders[1], "LICENSE")}
	for _, p := range programs {
		modules, _, err := within(p)
		if err != nil {
			return nil, err
		}
		for _, m := range modules {
			path, err := module.EscapePath(m.Path)
			if err != nil {
				return nil, err
			}
			version, err := module.EscapeVersion(m.Version)
			if err != nil {
				return nil, err
			}
			texts[m.Path+" "+m.Version] = filepath.Join(folders[0], path+"@"+version, "*")
		}
	}
	var out bytes.Buffer
	out.WriteString("What the programs here are made of, and the terms of each.\n")
	names := make([]string, 0, len(texts))
	for name := range texts {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		if err := quote(&out, name, texts[name]); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), nil
}

// quote appends a module's license files to out, under a heading with its name.
func quote(out *bytes.Buffer, name, pattern string) error {
	files, err := filepath.Glob(pattern)
	if err != nil {
		return err
	}
	found := false
	for _, path := range files {
		base := strings.ToUpper(filepath.Base(path))
		if !strings.HasPrefix(base, "LICEN") && !strings.HasPrefix(base, "COPYING") && !strings.HasPrefix(base, "NOTICE") {
			continue
		}
		if info, err := os.Stat(path); err != nil || info.IsDir() {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "\n=== %s, %s\n\n%s\n", name, filepath.Base(path), bytes.TrimSpace(text))
		found = true
	}
	if !found {
		return fmt.Errorf("%s: there is no license at %s", name, pattern)
	}
	return nil
}

// The subset of CycloneDX 1.6 that is needed to list each program's modules.
type (
	bom struct {
		Format       string       `json:"bomFormat"`
		Spec         string       `json:"specVersion"`
		Version      int          `json:"version"`
		Metadata     metadata     `json:"metadata"`
		Components   []component  `json:"components"`
		Dependencies []dependency `json:"dependencies"`
	}
	metadata struct {
		Timestamp string    `json:"timestamp"`
		Component component `json:"component"`
	}
	component struct {
		Type    string `json:"type"`
		Ref     string `json:"bom-ref"`
		Name    string `json:"name"`
		Version string `json:"version"`
		PURL    string `json:"purl,omitempty"`
	}
	dependency struct {
		Ref string   `json:"ref"`
		On  []string `json:"dependsOn"`
	}
)

// bom writes the SBOM, which lists the modules in each program.
func (r *release) bom(built []program) error {
	whole := component{Type: "application", Ref: "sidestep", Name: "sidestep", Version: r.version}
	b := bom{
		Format: "CycloneDX", Spec: "1.6", Version: 1,
		Metadata:     metadata{Timestamp: r.date.Format("2006-01-02T15:04:05Z"), Component: whole},
		Dependencies: []dependency{{Ref: whole.Ref}},
	}
	seen := make(map[string]bool)
	for _, p := range built {
		modules, compiler, err := within(p)
		if err != nil {
			return err
		}
		self := component{Type: "application", Ref: p.name + "-" + p.os + "-" + p.arch, Name: p.name, Version: r.version}
		b.Components = append(b.Components, self)
		b.Dependencies[0].On = append(b.Dependencies[0].On, self.Ref)
		on := dependency{Ref: self.Ref}
		modules = append(modules, &debug.Module{Path: "stdlib", Version: strings.TrimPrefix(compiler, "go")})
		for _, m := range modules {
			purl := "pkg:golang/" + m.Path + "@" + url.PathEscape(m.Version)
			on.On = append(on.On, purl)
			if !seen[purl] {
				seen[purl] = true
				b.Components = append(b.Components, component{Type: "library", Ref: purl, Name: m.Path, Version: m.Version, PURL: purl})
			}
		}
		b.Dependencies = append(b.Dependencies, on)
	}
	text, err := json.MarshalIndent(b, "", " ")
	if err != nil {
		return err
	}
	return r.write("sidestep-"+r.version+"-sbom.cdx.json", append(text, '\n'))
}
