package command

import (
	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/admin/adopt"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func (a *app) adoptCommand() *cobra.Command {
	var request adopt.Request
	var files []string
	var recursive bool
	c := &cobra.Command{
		Use:   "adopt [KIND/]FLOW",
		Short: "Print the objects that move a running flow to Sidestep",
		Long: "Prints a copy of a Sequence, Parallel or Broker on Sidestep, with its Triggers\n" +
			"and EventPolicies: for \"kubectl apply -f -\", or with -f for Git. Run it again\n" +
			"once the copy is ready: it then also points an old Sequence at its copy.\n" +
			"It changes nothing. Senders, and what differs in the copy, are named on stderr.",
		RunE: func(c *cobra.Command, args []string) (err error) {
			switch {
			case len(args) != 1:
				return usagef("say which flow: %s", c.UseLine())
			case a.cluster.All || c.Flags().Changed("address"):
				return usagef("adopt reads one namespace of a cluster (-n), or files (-f): leave out -A and --address")
			case a.ReadCluster == nil || a.ReadFiles == nil:
				return usagef("this program was built without what it takes to read flows")
			case len(files) > 0:
				var objects adopt.Files
				objects, err = a.ReadFiles(files, recursive)
				request.From, request.Namespace = objects, a.cluster.Namespace
			default:
				request.From, request.Namespace, err = a.ReadCluster(a.cluster)
			}
			if err != nil {
				return err
			}
			request.Flow = args[0]
			plan, err := adopt.Make(c.Context(), request)
			if err != nil {
				return err
			}
			for _, note := range plan.Notes {
				a.notes.Printf("%s\n", fit(terminal.Lines(note), a.notes.Width))
			}
			return a.printObjects(plan.Objects)
		},
	}
	f := c.Flags()
	f.StringArrayVarP(&files, "filename", "f", nil, "read this `file` or folder, or - for stdin, and no cluster")
	f.BoolVarP(&recursive, "recursive", "R", false, "also read the subfolders of -f")
	f.StringVar(&request.Name, "name", "", "`name` of the copy (default FLOW-sidestep)")
	f.StringVar(&request.To, "to", "", "move to this `kind` of channel or class of Broker, such as InMemoryChannel")
	return c
}

// printObjects prints manifests in a form that kubectl reads, also when they are appended to a file.
func (a *app) printObjects(objects []map[string]any) error {
	if a.asJSON() {
		return printJSON(a, objects...)
	}
	a.screen.Printf("---\n")
	out := yaml.NewEncoder(a.Stdout)
	out.SetIndent(2)
	for _, o := range objects {
		if err := out.Encode(o); err != nil {
			return err
		}
	}
	return out.Close()
}
