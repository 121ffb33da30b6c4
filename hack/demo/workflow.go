package main

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

//go:embed order.yaml
var orderWorkflow string

// openShop starts the shop's server, and writes the workflow's YAML to the samples directory.
func (st *stage) openShop() error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("open the shop: %w", err)
	}
	st.shop = &shop{shipsPiano: make(chan struct{})}
	st.shop.server = http.Server{ReadHeaderTimeout: time.Minute, Handler: st.shop}
	go func() { _ = st.shop.server.Serve(l) }() // returns when the server is closed
	text := strings.ReplaceAll(orderWorkflow, "http://shop/", "http://"+l.Addr().String()+"/")
	return os.WriteFile(filepath.Join(st.folders.samples, "order.yaml"), []byte(text), 0o640)
}

// playWorkflow sends an order that is delivered, and one that is refunded.
func (st *stage) playWorkflow(ctx context.Context, act int, run string) error {
	s := st.screen
	s.Printf("\n%s\n  %s\n\n", s.Bold(fmt.Sprintf("Act %d: a workflow with a decision, two calls at once, and a refund", act)),
		s.Dim("It takes plain JSON, calls services that know nothing of events, and answers\n  its caller."))
	for _, item := range []string{"lamp", "unicorn"} {
		j := &timeline.Journey{Title: `{"item": "` + item + `", "total": 30}`, About: "id " + run + "-" + item, Posted: time.Now()}
		output, err := st.order(ctx, run+"-"+item, j.Title, true)
		if err != nil {
			return err
		}
		j.Hops, _, err = st.journal.await(ctx, run+"-"+item, func(hops []adminapi.Hop, _ []kept) bool {
			return slices.ContainsFunc(hops, func(h adminapi.Hop) bool { return h.Ending == adminapi.Completed })
		})
		if err != nil {
			return err
		}
		j.Channel, j.Accepted = "order", j.Hops[0].Start.Sub(j.Posted)
		d := &timeline.Drawer{Style: s.Style, Width: s.Width}
		s.Printf("%s  %9s  %s %s\n\n", d.Draw(j), "", s.Green(s.Sign("✓", "ok")), output)
	}
	return nil
}

// order starts a workflow run. If waits is true, it waits for the run's output and returns it.
func (st *stage) order(ctx context.Context, id, input string, waits bool) (output []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, st.urls["Workflow/order"], strings.NewReader(input))
	if err != nil {
		return nil, fmt.Errorf("post %s: %w", id, err)
	}
	req.Header.Set("Idempotency-Key", id)
	want := http.StatusAccepted
	if waits {
		req.Header.Set("Prefer", "wait=60")
		want = http.StatusOK
	}
	resp, err := st.client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("post %s: %w", id, err)
	}
	defer resp.Body.Close()
	if output, err = io.ReadAll(resp.Body); err == nil && resp.StatusCode != want {
		err = fmt.Errorf("post %s: got %s, want %d: %s", id, resp.Status, want, output)
	}
	return output, err
}
