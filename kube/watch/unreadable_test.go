package watch

import (
	"encoding/json"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// Channels are decoded as one list, so an invalid URL in one must not break the others.
func TestAChannelThatCannotBeReadGoesOnAsBefore(t *testing.T) {
	read := func(uri string) *v1alpha1.SidestepChannelList {
		t.Helper()
		list := new(v1alpha1.SidestepChannelList)
		err := json.Unmarshal([]byte(`{"items": [
			{"metadata": {"namespace": "n", "name": "other", "uid": "1"}, "status": {"backend": "x"}},
			{"metadata": {"namespace": "n", "name": "edited", "uid": "2"}, "status": {"backend": "x"},
			 "spec": {"keepDeadLetters": "1h", "delivery": {"deadLetterSink": {"uri": "`+uri+`"}}}}]}`), list)
		if err != nil {
			t.Fatal("the list cannot be read:", err)
		}
		return list
	}
	a := new(lastTable)
	w := &Watcher{
		Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler),
		known: map[string]*v1alpha1.SidestepChannel{}, problems: map[string]string{},
	}
	channels := func(uri string) (names []string) {
		t.Helper()
		list := read(uri)
		for i := range list.Items {
			w.setChannel("n/"+list.Items[i].Name, &list.Items[i])
		}
		if err := w.apply(); err != nil {
			t.Fatal(err)
		}
		for _, c := range a.table.Channels {
			names = append(names, c.Name)
			if c.Name == "edited" && c.KeepDeadLetters != time.Hour {
				t.Error("it does not go on as it was")
			}
		}
		slices.Sort(names)
		return names
	}
	if got := channels("http://%zz"); !slices.Equal(got, []string{"other"}) {
		t.Errorf("a dispatcher that starts knows %v", got)
	}
	if got := channels("http://x"); len(got) != 2 {
		t.Errorf("once it is corrected, a dispatcher knows %v", got)
	}
	if got := channels("http://%zz"); len(got) != 2 {
		t.Errorf("after a wrong edit a dispatcher knows %v", got)
	}
}
