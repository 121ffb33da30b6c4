package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// stage holds the running steps and dispatcher.
type stage struct {
	screen   *terminal.Screen
	folders  *folders
	pictures string // directory of the repository's sample pictures
	journal  *journal
	names    map[string]string // step names, by address
	fail     func(error)       // aborts the demo

	steps, dispatcher *child
	shop              *shop
	sleepers          []*http.Server
	stopWatching      func()
	urls              map[string]string // URLs that accept events, by Kind/name
	admin             string            // URL of the admin server
	client            http.Client
}

// raise starts all processes, and returns when events can be posted. The caller must call strike, even after an error.
func raise(ctx context.Context, fail func(error), s *terminal.Screen, root string, f *folders) (*stage, error) {
	st := &stage{
		screen: s, folders: f, journal: newJournal(), fail: fail,
		pictures: filepath.Join(root, "config", "samples", "pictures"),
		client:   http.Client{Transport: &http.Transport{}},
	}
	t := s.Task("start the steps")
	addresses, err := st.startSteps(ctx)
	t.End(err)
	if err != nil {
		return st, err
	}
	if err := rewriteAll(filepath.Join(root, "config", "samples"), f.samples, addresses); err != nil {
		return st, err
	}
	if err := errors.Join(st.openShop(), st.openSleepers()); err != nil {
		return st, err
	}
	return st, st.raiseDispatcher(ctx)
}

// raiseDispatcher starts the dispatcher, and subscribes to its reports of step calls.
func (st *stage) raiseDispatcher(ctx context.Context) error {
	t := st.screen.Task("start the dispatcher")
	err := st.startDispatcher(ctx)
	if t.End(err); err != nil {
		return err
	}
	st.stopWatching, err = watchHops(ctx, st.fail, st.journal, st.admin+"/debug/hops")
	return err
}

// strike stops all processes. The dispatcher stops first, because it needs the steps while it drains.
func (st *stage) strike() error {
	if st.stopWatching != nil {
		st.stopWatching()
	}
	st.client.CloseIdleConnections()
	err := errors.Join(st.dispatcher.stop(), st.steps.stop())
	for _, s := range st.sleepers {
		err = errors.Join(err, s.Close())
	}
	if st.shop != nil {
		err = errors.Join(err, st.shop.server.Close())
	}
	return err
}

// awaited collects named values from a child's output until it has the expected number.
type awaited struct {
	mu     sync.Mutex
	values map[string]string
	want   int
	all    chan struct{} // closed once values has want entries
}

func await(want int) *awaited {
	return &awaited{values: make(map[string]string), want: want, all: make(chan struct{})}
}

func (a *awaited) set(name, value string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, known := a.values[name]; known || len(a.values) == a.want {
		return
	}
	a.values[name] = value
	if len(a.values) == a.want {
		close(a.all)
	}
}

// wait blocks until all values are collected, and returns them.
func (a *awaited) wait(ctx context.Context) (map[string]string, error) {
	select {
	case <-a.all:
		return a.values, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// stepCount is how many steps the samples have.
const stepCount = 16

func (st *stage) startSteps(ctx context.Context) (addresses map[string]string, err error) {
	listening := await(stepCount)
	out := func(line string) {
		var l struct {
			Listening string `json:"listening"`
			URL       string `json:"url"`
			kept
		}
		switch {
		case json.Unmarshal([]byte(line), &l) != nil:
		case l.Listening != "":
			listening.set(l.Listening, l.URL)
		case l.File != "":
			st.journal.addKept(l.kept)
		}
	}
	st.steps, err = startChild(st.fail, out, func(string) {}, filepath.Join(st.folders.bin, "steps"),
		"--all", "--listen", "127.0.0.1:0", "--out", st.folders.pictures, "--output", "json")
	if err != nil {
		return nil, err
	}
	if addresses, err = listening.wait(ctx); err != nil {
		return nil, fmt.Errorf("start the steps: %w", err)
	}
	st.names = make(map[string]string)
	for name, address := range addresses {
		st.names[address] = name
	}
	return addresses, nil
}

func (st *stage) startDispatcher(ctx context.Context) (err error) {
	const adminKey = "admin"
	ready := await(8) // the seven flows (pics, prints, studio, films, order, asleep, woken) and the admin server
	out := func(line string) {
		var l struct{ Kind, Name, URL string }
		if json.Unmarshal([]byte(line), &l) == nil && l.URL != "" {
			ready.set(l.Kind+"/"+l.Name, l.URL)
		}
	}
	log := func(line string) {
		if at, ok := adminAddress(line); ok {
			ready.set(adminKey, "http://"+at)
		}
	}
	st.dispatcher, err = startChild(st.fail, out, log, filepath.Join(st.folders.bin, "dispatcher"),
		"standalone", "-f", st.folders.samples, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0",
		"--data", st.folders.log, "--drain", "10s", "--output", "json")
	if err != nil {
		return err
	}
	if st.urls, err = ready.wait(ctx); err != nil {
		return fmt.Errorf("start the dispatcher: %w", err)
	}
	st.admin = st.urls[adminKey]
	return nil
}

// adminAddress extracts the admin server's address from a log line.
func adminAddress(line string) (string, bool) {
	if !strings.Contains(line, "msg=serving ") {
		return "", false
	}
	for _, word := range strings.Fields(line) {
		if at, ok := strings.CutPrefix(word, "admin="); ok {
			return strings.Trim(at, `"`), true
		}
	}
	return "", false
}

// newRun returns a random prefix for the event IDs of this demo run.
func newRun() string { return strings.ToLower(rand.Text()[:4]) }
