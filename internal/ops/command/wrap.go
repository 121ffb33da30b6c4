package command

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/sequence"
)

// maxWrapped bounds a file, as dispatcher standalone does.
const maxWrapped = 16 << 20

func (a *app) wrapCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "wrap FILE...",
		Short: "Turn workflow files into objects for kubectl apply",
		Long: "Print the files with each workflow as a SidestepWorkflow, in its own namespace\n" +
			"or that of -n. Other objects stay as they are. - is the standard input.\n\n" +
			"  " + a.name() + " wrap order.yaml | kubectl apply -f -",
		RunE: func(_ *cobra.Command, files []string) error {
			if len(files) == 0 {
				return usagef("name a workflow file, or - for the standard input")
			}
			var out bytes.Buffer // nothing is applied unless all is right
			for _, file := range files {
				text, err := a.readWhole(file)
				if err == nil {
					err = wrap(&out, text, a.cluster.Namespace)
				}
				if err != nil {
					return usagef("%s: %w", file, err)
				}
			}
			_, err := out.WriteTo(a.Stdout)
			return err
		},
	}
}

func (a *app) readWhole(file string) (string, error) {
	in := a.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return "", err
		}
		defer f.Close() // it is only read
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, maxWrapped+1))
	if len(text) > maxWrapped {
		return "", fmt.Errorf("is larger than %d MiB", maxWrapped>>20)
	}
	return strings.ReplaceAll(strings.TrimPrefix(string(text), "\ufeff"), "\r\n", "\n"), err
}

// documentStart matches the marker between YAML documents, which no scalar can have at the beginning of a line.
var documentStart = regexp.MustCompile(`(?m)^---([ \t]*\n|[ \t]+|\z)`)

// escape matches the beginning of each escape. JSON has some that the parser of YAML refuses, and names need none.
var escape = regexp.MustCompile(`\\[\\/u]`)

// wrap writes the documents of a file. A workflow keeps its text, so that the line numbers in its conditions fit its document.
func wrap(out io.Writer, file, namespace string) error {
	workflows := 0
	for i, text := range documentStart.Split(file, -1) {
		var node yaml.Node
		var head struct {
			Kind     string
			Document struct{ Namespace, Name string }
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
			return fmt.Errorf("document %d: %w; \"dispatcher check -f FILE\" says more", i+1, err)
		case head.Kind != "":
			fmt.Fprintf(out, "---\n%s\n", strings.TrimSuffix(text, "\n"))
			continue
		case head.Document.Name == "" || head.Document.Namespace == "":
			return fmt.Errorf("document %d: want an object with a kind, or a workflow with document.namespace and document.name", i+1)
		}
		workflows++
		fmt.Fprintf(out, "---\napiVersion: %s\nkind: SidestepWorkflow\nmetadata: {name: %q, namespace: %q}\nspec:\n  definition: |2\n",
			sequence.SidestepVersion, strings.ToLower(head.Document.Name), cmp.Or(namespace, strings.ToLower(head.Document.Namespace)))
		for line := range strings.Lines(text) {
			fmt.Fprintf(out, "    %s\n", strings.TrimSuffix(line, "\n"))
		}
	}
	if workflows == 0 {
		return errors.New("has no workflow: give it to kubectl as it is")
	}
	return nil
}
