package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

const coldStart = 250 * time.Millisecond

var sleepingSteps = []string{"scan", "translate", "sign", "file"}

// openSleepers starts steps that become ready coldStart after their first request, and writes two Sequences that use them.
func (st *stage) openSleepers() error {
	var b strings.Builder
	for flow, wake := range map[string]string{"asleep": "false", "woken": "/healthz"} {
		var steps string
		for _, name := range sleepingSteps {
			start := sync.OnceFunc(func() { time.Sleep(coldStart) })
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				start()
				for _, h := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type", "Content-Type"} {
					w.Header()[h] = r.Header[h]
				}
				_, _ = io.Copy(w, r.Body) // the dispatcher notices a broken answer
			})}
			go func() { _ = s.Serve(l) }() // returns when stage.strike closes the server
			st.sleepers = append(st.sleepers, s)
			fmt.Fprintf(&b, "---\napiVersion: v1\nkind: Service\nmetadata: {name: %s-%s, annotations: {sidestep.dev/address: %q, sidestep.dev/wake: %q}}\n", name, flow, "http://"+l.Addr().String(), wake)
			steps += fmt.Sprintf("  - ref: {apiVersion: v1, kind: Service, name: %s-%s}\n", name, flow)
		}
		fmt.Fprintf(&b, "---\napiVersion: flows.knative.dev/v1\nkind: Sequence\nmetadata: {name: %s}\nspec:\n  steps:\n%s", flow, steps)
	}
	return os.WriteFile(filepath.Join(st.folders.samples, "sleepers.yaml"), []byte(b.String()), 0o640)
}

// playSleepers sends an event through sleeping steps, without and with waking.
func (st *stage) playSleepers(ctx context.Context, act int, run string) error {
	s := st.screen
	s.Printf("%s\n  %s\n\n", s.Bold(fmt.Sprintf("Act %d: steps that have scaled to zero", act)),
		s.Dim("Each needs "+coldStart.String()+" to start. Woken ahead of the event, they start side by side."))
	for i, flow := range []string{"asleep", "woken"} {
		l := &letter{id: run + "-" + flow, kind: "dev.sidestep.samples.page", path: "page", data: []byte("a page")}
		j := &timeline.Journey{Title: []string{"without waking", "with waking"}[i], About: "id " + l.id, Channel: flow}
		var err error
		if j.Posted, j.Accepted, err = post(ctx, &st.client, st.urls["Sequence/"+flow], l); err != nil {
			return err
		}
		j.Hops, _, err = st.journal.await(ctx, l.id, func(hops []adminapi.Hop, _ []kept) bool {
			return (&timeline.Journey{Hops: hops}).Tally().Calls >= len(sleepingSteps)
		})
		if err != nil {
			return err
		}
		s.Printf("%s\n", (&timeline.Drawer{Style: s.Style, Width: s.Width}).Draw(j))
	}
	return nil
}
