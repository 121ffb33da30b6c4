package command

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/sequence"
)

// maxWrapped is the maximum size of an input file. A standalone dispatcher has the same limit.
const maxWrapped = 16 << 20

func (a *app) wrapCommand() *cobra.Command {
	env := map[string]string{}
	c := &cobra.Command{
		Use:   "wrap FILE...",
		Short: "Turn workflow files into objects for kubectl apply",
		Long: "Print the files with each workflow as a SidestepWorkflow, in its own namespace\n" +
			"or that of -n. Other objects stay as they are. - is the standard input.\n\n" +
			"  " + a.name() + " wrap order.yaml | kubectl apply -f -",
		RunE: func(_ *cobra.Command, files []string) error {
			if len(files) == 0 {
				return usagef("name a workflow file, or - for the standard input")
			}
			var out bytes.Buffer // buffered, so that kubectl gets nothing if any file is invalid
			unused := maps.Clone(env)
			for _, file := range files {
				text, err := a.readWhole(file)
				if err == nil {
					err = wrap(&out, text, a.cluster.Namespace, env, unused)
				}
				if err != nil {
					return usagef("%s: %w", file, err)
				}
			}
			if len(unused) > 0 {
				return usagef("--env: no workflow declares %s under sidestep.dev/env in document.metadata", strings.Join(slices.Sorted(maps.Keys(unused)), " or "))
			}
			_, err := out.WriteTo(a.Stdout)
			return err
		},
	}
	c.Flags().Func("env", "`NAME=VALUE` for spec.env, which overrides $env.NAME; may be given several times", func(pair string) error {
		name, value, found := strings.Cut(pair, "=")
		if env[name] = value; !found {
			return errors.New("want NAME=VALUE")
		}
		return nil
	})
	return c
}

func (a *app) readWhole(file string) (string, error) {
	in := a.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer f.Close() // read-only, so the error does not matter
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, maxWrapped+1))
	if len(text) > maxWrapped {
		return "", fmt.Errorf("is larger than %d MiB", maxWrapped>>20)
	}
	return strings.ReplaceAll(string(notation.UTF8(text)), "\r\n", "\n"), err
}

// documentStart matches the YAML document separator "---". No parser is needed, as YAML forbids such a line inside a scalar.
var documentStart = regexp.MustCompile(`(?m)^---([ \t]*\n|[ \t]+|\z)`)

// escape matches JSON escape sequences, which the YAML parser may reject. wrap replaces them with "x" before parsing. That is safe: it
// parses a document only to read names, and prints the original text.
var escape = regexp.MustCompile(`\\[\\/u]`)

// wrap copies a file's YAML documents to out, and wraps each workflow in a SidestepWorkflow. The workflow's text stays verbatim, so that
// line numbers in status conditions match the source. If a workflow declares a variable that env has a value for, wrap writes the value to
// spec.env and deletes the variable from the "unused" map.
func wrap(out io.Writer, file, namespace string, env, unused map[string]string) error {
	workflows := 0
	for i, text := range documentStart.Split(file, -1) {
		var node yaml.Node
		var head struct {
			Kind     string
			Document struct {
				Namespace, Name string
				Metadata        struct {
					Env map[string]any `yaml:"sidestep.dev/env"`
				}
			}
		}
		err := yaml.Unmarshal([]byte(escape.ReplaceAllString(text, "x")), &node)
		if err == nil && node.IsZero() {
			continue
		}
		if err == nil {
			err = node.Decode(&head)
		}
		switch {
		case err != nil:
			return fmt.Errorf("document %d: %w; \"sidestep check -f FILE\" says more", i+1, err)
		case head.Kind != "":
			fmt.Fprintf(out, "---\n%s\n", strings.TrimSuffix(text, "\n"))
			continue
		case head.Document.Name == "" || head.Document.Namespace == "":
			return fmt.Errorf("document %d: want an object with a kind, or a workflow with document.namespace and document.name", i+1)
		}
		workflows++
		fmt.Fprintf(out, "---\napiVersion: %s\nkind: SidestepWorkflow\nmetadata:\n  name: %q\n  namespace: %q\n",
			sequence.SidestepVersion, strings.ToLower(head.Document.Name), cmp.Or(namespace, strings.ToLower(head.Document.Namespace)))
		// Without this annotation, Flux would substitute each ${ } expression as a variable.
		fmt.Fprint(out, "  annotations: {kustomize.toolkit.fluxcd.io/substitute: disabled}\nspec:\n")
		heading := "  env:\n"
		for _, name := range slices.Sorted(maps.Keys(head.Document.Metadata.Env)) {
			if value, given := env[name]; given {
				fmt.Fprintf(out, "%s    %q: %q\n", heading, name, value)
				heading = ""
				delete(unused, name)
			}
		}
		fmt.Fprint(out, "  definition: |2\n")
		for line := range strings.Lines(text) {
			fmt.Fprintf(out, "    %s\n", strings.TrimSuffix(line, "\n"))
		}
	}
	if workflows == 0 {
		return errors.New("has no workflow: give it to kubectl as it is")
	}
	return nil
}
