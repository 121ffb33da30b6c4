package sidecar

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// links serves payload files over HTTP, for steps that cannot open a file URL. It listens only on loopback, and file names are random.
type links struct {
	mu     sync.Mutex
	base   string // the URL of the folder, once the server runs
	server http.Server
	served sync.WaitGroup
}

// serve returns the base URL of the payload files. The server starts only on first use, so that its random port cannot take the port of a
// step that is still starting.
func (l *links) serve(s *spool) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.base == "" {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", fmt.Errorf("listen for links: %w", err)
		}
		l.base = "http://" + listener.Addr().String() + "/"
		l.server.Handler, l.server.ReadHeaderTimeout, l.server.IdleTimeout = http.HandlerFunc(s.serveFile), headerTimeout, idleTimeout
		l.served.Go(func() { _ = l.server.Serve(listener) }) // returns when the server is closed
	}
	return l.base, nil
}

func (l *links) close() {
	l.server.Close()
	l.served.Wait()
}

func (s *spool) serveFile(w http.ResponseWriter, r *http.Request) {
	if name := strings.TrimPrefix(r.URL.Path, "/"); strings.HasPrefix(name, s.name) && !strings.Contains(name, "/") {
		if f, err := s.root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
			defer f.Close()
			w.Header().Set("Content-Type", "application/octet-stream")
			http.ServeContent(w, r, "", time.Time{}, f)
			return
		}
	}
	http.Error(w, "no such payload: a link ends with the call that it came with", http.StatusNotFound)
}
