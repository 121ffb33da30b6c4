package sidestep_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
	"github.com/sidestep-dev/sidestep/with/sqlite"
)

const twice = "document: {dsl: 1.0.3, namespace: shop, name: twice, version: 1.0.0}\ndo: [twice: {set: '{n: (.n * 2)}'}]\n"

// program is a running sidestep.Run that serves one workflow.
type program struct {
	*testing.T
	workflow, admin string
}

// during starts sidestep.Run with c, calls f, and then stops Run.
func during(t *testing.T, c sidestep.Config, f func(program)) {
	var err error
	if c.Admin, err = freeport.Address(); err != nil {
		t.Fatal(err)
	}
	addresses, ended := make(chan sidestep.Address, 1), make(chan error, 1)
	c.Ready = func(a sidestep.Address) { addresses <- a }
	ctx, stop := context.WithCancel(t.Context())
	go func() { ended <- sidestep.Run(ctx, c); stop() }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	select {
	case a := <-addresses:
		f(program{t, a.URL, "http://" + c.Admin})
	case <-ctx.Done():
	}
}

func (p program) ask(method, url, body string) string {
	req, _ := http.NewRequestWithContext(p.Context(), method, url, strings.NewReader(body))
	req.Header.Set("Prefer", "wait=100")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		p.Fatal(err)
	}
	defer res.Body.Close()
	answer, _ := io.ReadAll(res.Body)
	return string(answer)
}

func (p program) run() {
	if output := p.ask(http.MethodPost, p.workflow, `{"n": 21}`); output != `{"n":42}` {
		p.Fatalf("the run has answered %s", output)
	}
}

func (p program) awaitCompleted(runs int) {
	await.For(p, fmt.Sprint(runs, " completed runs in history"), func() error {
		if list := p.ask(http.MethodGet, p.admin+adminapi.SummariesPath+"?status=completed", ""); strings.Count(list, `"status":"completed"`) != runs {
			return fmt.Errorf("got %s", list)
		}
		return nil
	})
}

func TestHistoryOutlivesTheProgram(t *testing.T) {
	t.Parallel()
	c := config(t, twice)
	c.SQLite = sqlite.Open
	for runs := 1; runs <= 2; runs++ {
		during(t, c, func(p program) {
			p.run()
			p.awaitCompleted(runs)
		})
	}
}
