package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"

	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// Rollback is the command "rollback".
var Rollback = Command{
	Name:  "rollback",
	About: "leave what is stored as releases before 0.1 can read it",
	Run:   runRollback,
}

func runRollback(ctx context.Context, p Program, args []string) error {
	c := standalone.Config{Clients: p.Clients}
	flags := flag.NewFlagSet("rollback", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(p.Stderr, "Usage: "+p.Name+" rollback -f PATH [-f PATH ...] [FLAGS]\n\n"+
			"Before you go back to a release before 0.1, which would not see them: has events that\n"+
			"wait be delivered by it, and writes the dead letters that are kept to a file. Stop the\n"+
			"dispatcher first, and give the same files and flags as to it.\n\nFlags:\n")
		flags.PrintDefaults()
	}
	fileFlags(flags, &c)
	flags.StringVar(&c.Data, "data", "",
		"`FOLDER` for what must outlive the process (default $XDG_STATE_HOME/sidestep or ~/.local/state/sidestep)")
	flags.StringVar(&c.Key, "key", "", "`FILE` of the key that processes on one external broker have in common")
	file := flags.String("dead-letters", "dead-letters.jsonl", "`FILE` for dead letters, each a CloudEvent in JSON on a line")
	if err := p.parseFlags(flags, args); err != nil {
		return err
	}
	if err := onlyFlags(flags); err != nil {
		return err
	}
	if len(c.Paths) == 0 {
		return usageError{errNoFile}
	}
	var err error
	if c.Logger, err = newLogger(p.Stderr, "warn", "text"); err != nil {
		return err
	}
	waited, letters, err := rollback(ctx, c, *file)
	var problems manifest.Problems
	if errors.As(err, &problems) {
		return usageError{problems}
	}
	if err != nil {
		return fmt.Errorf("%w (nothing is lost: today's release reads all of it; try again)", err)
	}
	fmt.Fprintf(p.Stdout, "%d events that waited will be delivered by the older release\n", waited)
	if letters > 0 {
		fmt.Fprintf(p.Stdout, "%d dead letters are in %s\n", letters, *file)
	}
	return nil
}

// rollback runs standalone.RollBack and writes the dead letters to file. An existing file is replaced only on success.
func rollback(ctx context.Context, c standalone.Config, file string) (waited, letters int, err error) {
	f, err := os.CreateTemp(filepath.Dir(file), filepath.Base(file)+".*")
	if err != nil {
		return 0, 0, fmt.Errorf("--dead-letters: %w", err)
	}
	defer os.Remove(f.Name()) // a no-op after a successful rename
	waited, letters, err = standalone.RollBack(ctx, c, f)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil || letters == 0 {
		return waited, letters, err
	}
	return waited, letters, os.Rename(f.Name(), file)
}
