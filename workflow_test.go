package sidestep_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep"
)

func TestRunTakesAWorkflowFile(t *testing.T) {
	t.Parallel()
	c := config(t, twice)
	addresses, ended := make(chan sidestep.Address, 16), make(chan error, 1)
	c.Ready = func(a sidestep.Address) { addresses <- a }
	ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
	go func() { ended <- sidestep.Run(ctx, c); stop() }()
	defer func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()

	var address sidestep.Address
	select {
	case address = <-addresses:
	case <-ctx.Done():
		t.Fatal("no address was ready")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address.URL, strings.NewReader(`{"n": 21}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Prefer", "wait=100")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if output, _ := io.ReadAll(resp.Body); address.Kind != "Workflow" || address.Name != "twice" || string(output) != `{"n":42}` {
		t.Errorf("%+v answered %s: %s", address, resp.Status, output)
	}
}
