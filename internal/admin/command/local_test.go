package command

import (
	"context"
	"flag"
	"strings"
	"testing"
)

func TestLocal_HelpsWithAndCompletesItsOwnFlagsOnly(t *testing.T) {
	check := Local{Name: "check", About: "check", Describe: func(context.Context, []string) (string, string, *flag.FlagSet) {
		f := new(flag.FlagSet)
		f.String("output", "", "its own")
		f.String("f", "", "a file")
		return "check PATH", "Checks.", f
	}}
	for _, line := range []string{"check a.yaml -h", "help check", "__complete check -"} {
		var out strings.Builder
		Run(t.Context(), Program{Args: strings.Fields(line), Stdout: &out, Stderr: &out, Local: []Local{check}})
		if got := out.String(); !strings.Contains(got, "--output") || !strings.Contains(got, "its own") || strings.Contains(got, "--address") ||
			!strings.Contains(got, "-f") || strings.Contains(got, "--f") {
			t.Errorf("%s:\n%s", line, got)
		}
	}
}
