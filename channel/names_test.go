package channel_test

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// This test pins the fields and methods of public types that are aliases of internal ones.
func TestReleasedTypes_KeepTheirFieldsAndMethods(t *testing.T) {
	var members []string
	for _, pointer := range []any{
		new(channel.Cancellation), new(channel.CancelledWait), new(channel.DropNotice), new(channel.JoinObserver), new(channel.JoinStatus),
		new(channel.Link), new(channel.PodPlanner), new(channel.PodResult), new(channel.PodRun), new(channel.Pods), new(channel.RefusedError),
		new(channel.Repeat), new(channel.Rollback), new(channel.RunChoice), new(channel.SeveralRunsError), new(channel.Span), new(channel.Spent),
		new(channel.State), new(channel.Status), new(channel.StoredRun), new(channel.Tracer), new(channel.Tuning), new(channel.UnderWay),
		new(channel.WaitChoice), new(channel.Window),
	} {
		withMethods := reflect.TypeOf(pointer)
		of := withMethods.Elem()
		if of.Kind() == reflect.Interface { // pin the method count too: a new method would break users' implementations
			withMethods, members = of, append(members, fmt.Sprint(of.Name(), " methods: ", of.NumMethod()))
		} else {
			for f := range of.Fields() {
				if f.IsExported() {
					members = append(members, fmt.Sprint(of.Name(), ".", f.Name, " ", f.Type))
				}
			}
		}
		for m := range withMethods.Methods() {
			members = append(members, fmt.Sprint(of.Name(), ".", m.Name, " ", m.Type))
		}
	}
	const file = "testdata/released.txt"
	if *update {
		Check(os.WriteFile(file, []byte(strings.Join(members, "\n")+"\n"), 0o644))
	}
	released, err := os.ReadFile(file)
	Check(err)
	for line := range strings.Lines(string(released)) {
		if !slices.Contains(members, strings.TrimSpace(line)) {
			t.Errorf("programs may rely on %s", line)
		}
	}
}
