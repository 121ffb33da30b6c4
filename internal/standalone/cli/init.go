package cli

import (
	"context"
	"embed"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/sidestep-dev/sidestep/internal/ops/schemas"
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

// onlyArgument reads the arguments of a command that has no flags.
func (p Program) onlyArgument(name, usage, usual string, args []string) (string, error) {
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	flags.Usage = func() { fmt.Fprintf(p.Stderr, "Usage: %s %s %s\n", p.Name, name, usage) }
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
		".sidestep/.gitignore": []byte("/data\n"), // it has a key, and the data of runs
	}
	for _, name := range []string{"order.yaml", "order.test.yaml", "shop.py"} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			return Usagef(`%s exists, so nothing was written: name another folder, as in "%s init orders"`, filepath.Join(dir, name), p.Name)
		}
		if files[name], err = starter.ReadFile("starter/" + name); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(filepath.Join(dir, ".sidestep"), 0o755); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := os.WriteFile(filepath.Join(dir, name), files[name], 0o644); err != nil {
			return err
		}
		fmt.Fprintln(p.Stdout, "wrote", filepath.Join(dir, name))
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
