package cli

import (
	"context"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/standalone"
)

// ReplaceKey is the command "replace-key".
var ReplaceKey = Command{
	Name:  "replace-key",
	About: "replace the key that standalone signs with, as after a leak",
	Run:   runReplaceKey,
}

func runReplaceKey(ctx context.Context, p Program, args []string) error {
	flags := flag.NewFlagSet("replace-key", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(p.Stderr, "Usage: "+p.Name+" replace-key [--data FOLDER | --key FILE] [--leaked]\n\n"+
			"Replaces the key that signs links, and what standalone stores beside events.\n"+
			"All that is stored stays readable. Stop the process first, unless its key is in a file\n"+
			"that several have in common (--key): these go on, and use the new one by themselves.\n\nFlags:\n")
		flags.PrintDefaults()
	}
	data := flags.String("data", "", "`FOLDER` that standalone has (default $XDG_STATE_HOME/sidestep or ~/.local/state/sidestep)")
	file := flags.String("key", "", "`FILE` of the key that several processes have in common")
	leaked := flags.Bool("leaked", false, "refuse all links that were signed so far: to payloads, and for late answers and approvals")
	wait := 3 * signing.Poll
	flags.Var((*Duration)(&wait), "wait", "with --key: the `DURATION` that all processes have to read the new key before one signs with it;\n"+
		"on several machines, copy FILE to each within that time, and once more in the end")
	if err := p.parseFlags(flags, args); err != nil {
		return err
	}
	if err := onlyFlags(flags); err != nil {
		return err
	}
	switch {
	case *data != "" && *file != "":
		return usageError{fmt.Errorf("--data and --key: give the one in which the key is")}
	case wait < signing.Poll:
		return usageError{fmt.Errorf("--wait %v: want %v or more, since processes look at the file that often", wait, signing.Poll)}
	case *file == "":
		if err := standalone.ReplaceKey(*data, *leaked); err != nil {
			return err
		}
	default:
		if err := replaceShared(ctx, *file, *leaked, wait, p.Stderr); err != nil {
			return err
		}
	}
	fmt.Fprintln(p.Stdout, "the key is replaced")
	return nil
}

func replaceShared(ctx context.Context, file string, leaked bool, wait time.Duration, stderr io.Writer) error {
	if err := standalone.NextKey(file); err != nil {
		return err
	}
	fmt.Fprintf(stderr, "%s has the next key; it signs in %v, when all processes know it\n", file, wait)
	if !sleep.For(ctx, wait) {
		return fmt.Errorf("called off: the old key still signs; run this again")
	}
	return standalone.ReplaceSharedKey(file, leaked)
}
