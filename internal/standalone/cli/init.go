package cli

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/schemas"
)

// Init is the command "init".
var Init = Command{
	Name:  "init",
	About: "write a small workflow, its test and its service",
	Run:   runInit,
}

// Schema is the command "schema".
var Schema = Command{
	Name:  "schema",
	About: "print the JSON Schema of workflows or tests, for an editor",
	Run:   runSchema,
}

//go:embed starter
var starter embed.FS

// onlyArgument returns the single optional argument of a command that has no flags. The parameter "usual" is the default.
func (p Program) onlyArgument(name, usage, usual string, args []string) (string, error) {
	arguments, about, _ := strings.Cut(usage, "\n\n")
	flags := p.flagSet(name, arguments, about)
	switch args, err := p.parseArguments(flags, args); {
	case err != nil || len(args) == 0:
		return usual, err
	case len(args) > 1:
		return "", Usagef("unexpected argument %q: %s takes one at most", args[1], name)
	default:
		return args[0], nil
	}
}

func runInit(_ context.Context, p Program, args []string) error {
	dir, err := p.onlyArgument("init", "[FOLDER]\n\nWrites a workflow, its test, a service for it to call, and schemas for editors.", ".", args)
	if err != nil {
		return err
	}
	files := map[string][]byte{
		".sidestep/workflow.json": []byte(schemas.Workflow), ".sidestep/test.json": []byte(schemas.Test),
		".sidestep/.gitignore": []byte("/data\n"), // keep the signing key and the runs' data out of git
	}
	for _, name := range []string{"order.yaml", "order.test.yaml", "shop.py"} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			return Usagef(`%s exists, so nothing was written: name another folder, as in "%s init orders"`, filepath.Join(dir, name), p.Name)
		}
		if files[name], err = starter.ReadFile("starter/" + name); err != nil {
			return err
		}
	}
	own := filepath.Join(dir, ".sidestep")
	if info, err := os.Lstat(own); err == nil && !info.IsDir() {
		return Usagef(`%s is a link or a file, so nothing was written: name another folder, as in "%s init orders"`, own, p.Name)
	}
	if err := os.MkdirAll(own, 0o755); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := filepath.Join(dir, name)
		switch err := createFile(path, files[name]); {
		case err == nil:
			fmt.Fprintln(p.Stdout, "wrote", path)
		case !errors.Is(err, os.ErrExist):
			return err
		case filepath.Base(name) == ".gitignore":
			fmt.Fprintf(p.Stdout, "kept %s: make sure that it has the line /data, as that folder will have a key\n", path)
		default:
			fmt.Fprintln(p.Stdout, "kept", path)
		}
	}
	_, err = fmt.Fprintf(p.Stdout, `
Test it, in that folder:
  %[1]s test
Run it, each in a terminal of its own:
  python3 shop.py
  %[1]s standalone -f order.yaml --data .sidestep/data
  curl http://127.0.0.1:8080/shop/order -H 'Prefer: wait=10' -d '{"item": "lamp", "total": 30}'
`, p.Name)
	return err
}

// createFile writes a new file. It returns os.ErrExist if path exists, even as a dangling symlink.
func createFile(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}

func runSchema(_ context.Context, p Program, args []string) error {
	kind, err := p.onlyArgument("schema", "[workflow | test]\n\nPrints a JSON Schema. Save it, and name it in the first line of a YAML file:\n\n"+
		"  # yaml-language-server: $schema=PATH", "workflow", args)
	if err != nil {
		return err
	}
	text, known := map[string]string{"workflow": schemas.Workflow, "test": schemas.Test}[kind]
	if !known {
		return Usagef("there is no schema %q: want workflow or test", kind)
	}
	_, err = io.WriteString(p.Stdout, text)
	return err
}
