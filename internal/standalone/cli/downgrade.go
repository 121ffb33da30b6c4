package cli

import (
	"context"
	"flag"
	"fmt"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/standalone"
)

// Downgrade is the command "downgrade".
var Downgrade = Command{
	Name:  "downgrade",
	About: "convert the streams of your NATS cluster before you go back to an older build",
	Run:   runDowngrade,
}

func runDowngrade(ctx context.Context, p Program, args []string) error {
	var c standalone.Config
	flags := flag.NewFlagSet("downgrade", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(p.Stderr, "Usage: "+p.Name+" downgrade -f PATH [-f PATH ...] [FLAGS]\n\n"+
			"Gives the streams of the NATS cluster in config-sidestep the retention that older builds\n"+
			"need. Dispatchers may keep running. Start the older build within an hour.\n\nFlags:\n")
		flags.PrintDefaults()
	}
	fileFlags(flags, &c)
	if err := p.parseFlags(flags, args); err != nil {
		return err
	}
	if err := onlyFlags(flags); err != nil {
		return err
	}
	if len(c.Paths) == 0 {
		return usageError{errNoFile}
	}
	set, err := c.Loader().Load(c.Paths)
	if err != nil {
		return usageError{err}
	}
	return backends.Downgrade(ctx, backends.Specs(&set.Config), backends.Connect(nil, nil, nil), p.Stdout)
}
