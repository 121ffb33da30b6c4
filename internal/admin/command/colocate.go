package command

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Colocation is a request to put steps into one pod, and its result.
type Colocation struct {
	// Namespace and Name identify the workload to create.
	Namespace string          `json:"namespace"`
	Name      string          `json:"name"`
	Steps     []ColocatedStep `json:"-"`
	// All asks for the steps' Services even if the shared pods are not ready.
	All bool `json:"-"`
	// PortEnv maps a step's Service to the variable that sets its port: NAME, or NAME=VALUE with PortPlaceholder in the value.
	PortEnv map[string]string `json:"-"`
	// Objects is the YAML to apply. Notes holds remarks for the user.
	Objects string   `json:"objects"`
	Notes   []string `json:"notes"`
}

// PortPlaceholder stands for the port's number in a value of Colocation.PortEnv.
const PortPlaceholder = "{port}"

var portEnvForm = regexp.MustCompile(`^[A-Za-z_][\w.-]*(=.*\{port\}.*)?$`)

// setPortEnv fills c.PortEnv from the values of --port-env.
func (c *Colocation) setPortEnv(flags []string) error {
	var services []string
	for _, s := range c.Steps {
		services = append(services, strings.Split(s.URL.Hostname(), ".")[0])
	}
	c.PortEnv = make(map[string]string)
	for _, flag := range flags {
		service, variable, _ := strings.Cut(flag, "=")
		if !portEnvForm.MatchString(variable) {
			return usagef("--port-env is %q: want SERVICE=VARIABLE, or a value with {port} as in resize=LISTEN_ADDRESS=:{port}", flag)
		}
		if !slices.Contains(services, service) {
			return usagef("--port-env names %q: want the Service of a step, one of %s", service, strings.Join(services, ", "))
		}
		c.PortEnv[service] = variable
	}
	return nil
}

// colocateFlags are the flags of "sidestep colocate".
type colocateFlags struct {
	all     bool
	portEnv []string
}

// ColocatedStep is a step to be moved into the shared pod.
type ColocatedStep struct {
	Name string
	URL  *url.URL
}

// Note appends a remark for the user to c.Notes, unless it is there already.
func (c *Colocation) Note(format string, v ...any) {
	if note := fmt.Sprintf(format, v...); !slices.Contains(c.Notes, note) {
		c.Notes = append(c.Notes, note)
	}
}

// LeaveOut adds a remark that tells the user why a step is not moved into the shared pod.
func (c *Colocation) LeaveOut(step, why string) { c.Note("%s is left out: %s.", step, why) }

var (
	// ErrTooFewSteps means that fewer than two steps can share a pod, so colocation would gain nothing.
	ErrTooFewSteps = errors.New("no two of these steps can share a pod")
	// ErrKnative means that Fleet.Together cannot merge the steps, because one is a Knative Service. Use Fleet.Colocate instead.
	ErrKnative = errors.New("a step is a Knative Service")
)

// ObjectName converts a name to a DNS label that is short enough for the suffixes that Serving adds.
func ObjectName(name string) string {
	if len(name) <= 50 && !strings.Contains(name, ".") {
		return name
	}
	return fmt.Sprintf("%.41s-%.4x", strings.ReplaceAll(name, ".", "-"), sha256.Sum256([]byte(name)))
}

func (a *app) colocateCommand() *cobra.Command {
	var flags colocateFlags
	c := &cobra.Command{
		Use:   "colocate FLOW [STEP...]",
		Short: "Print the objects that run a flow's steps in one pod",
		Long: "Prints the objects that run all steps of a flow, or those named, in one pod:\n" +
			"for \"kubectl apply -f -\", for Git, or for the files of a standalone dispatcher.\n" +
			"It changes nothing. Steps that cannot share the pod are named, with the reason.\n" +
			"For Deployments, run it twice: it prints their Services once the pods are ready.",
		ValidArgsFunction: func(c *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
			return a.completeSteps(c, args[:min(1, len(args))], word)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return usagef("say which flow: %s", c.UseLine())
			}
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			return a.colocate(c.Context(), f, args[0], args[1:], flags)
		},
	}
	c.Flags().BoolVar(&flags.all, "all", false, "print the Services before the pods are ready, as for Git")
	c.Flags().StringArrayVar(&flags.portEnv, "port-env", nil, "`SERVICE=VARIABLE` that sets a step's port; add =:{port} for an address")
	return c
}

// colocate prints the objects for the named steps of a flow, or for all its steps.
func (a *app) colocate(ctx context.Context, f *Fleet, flow string, names []string, flags colocateFlags) error {
	choice := f.choice()
	if err := a.chosen(ctx, f, []string{flow}, &choice); err != nil {
		return err
	}
	all, err := a.steps(ctx, f, choice)
	if err != nil {
		return err
	}
	c, err := colocationOf(all, names)
	switch {
	case err != nil:
		return fmt.Errorf("%s %w", flow, err)
	case f.Colocate == nil && len(flags.portEnv) > 0:
		return usagef("--port-env needs a cluster: local processes keep their ports")
	case f.Colocate == nil:
		err = colocateHere(ctx, f, c)
	default:
		if err := c.setPortEnv(flags.portEnv); err != nil {
			return err
		}
		c.All = flags.all
		err = f.Colocate(ctx, c)
	}
	if err == nil && a.asJSON() {
		return printJSON(a, c)
	}
	if err == nil {
		_, err = io.WriteString(a.Stdout, c.Objects)
	}
	a.printNotes(c)
	return err
}

// colocationOf builds the request to put the named steps of a flow into one pod. It omits the steps that a sidecar cannot call.
func colocationOf(all []adminapi.Step, names []string) (*Colocation, error) {
	named := make(map[string]bool)
	for _, name := range names {
		s, err := stepNamed(all, name)
		if err != nil {
			return nil, err
		}
		named[s.Subscription] = true
	}
	c := new(Colocation)
	for i := range all {
		s := &all[i]
		if s.Removed || len(names) > 0 && !named[s.Subscription] {
			continue
		}
		if c.Name == "" {
			if c.Namespace, c.Name, _ = strings.Cut(flowName(s), "/"); i > 0 {
				c.Name += fmt.Sprint("-from-", i+1) // add the first step's number, so that several shared pods of one flow get distinct names
			}
			c.Name = ObjectName("colocated-" + c.Name)
		}
		switch u, err := url.Parse(s.Destination); {
		case s.Apart != "":
			c.LeaveOut(stepName(s), s.Apart)
		case err == nil && u.Host != "":
			c.Steps = append(c.Steps, ColocatedStep{stepName(s), u})
		case s.Workflow || s.CallsFlow != "" || len(names) > 0:
			c.LeaveOut(stepName(s), "it is no Service")
		}
	}
	if len(c.Steps) > 1 && !slices.ContainsFunc(all, func(s adminapi.Step) bool { return s.Next != "" || s.Kind == sequence.BrokerKind }) {
		c.Note("Events are still stored between these steps, as with shortCircuit Never.")
	}
	return c, nil
}
