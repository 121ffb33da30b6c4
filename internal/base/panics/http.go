package panics

import (
	"io"
	"log/slog"
	"net/http"
)

// Handler contains the panics of h, of which net/http alone would only log a line and close the connection. The client
// gets a 500, or a response that breaks off if that has begun.
func Handler(log *slog.Logger, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		watched := &response{ResponseWriter: w}
		defer func() {
			v := recover()
			if v == nil {
				return
			}
			if v != http.ErrAbortHandler {
				_ = Caught(log, v, "method", r.Method, "route", r.Pattern) // not the path, which may have a token
			}
			if v == http.ErrAbortHandler || watched.begun {
				panic(http.ErrAbortHandler)
			}
			clear(w.Header())
			http.Error(w, ErrInternal.Error(), http.StatusInternalServerError)
		}()
		h.ServeHTTP(watched, r)
	})
}

// response notes whether a response has begun.
type response struct {
	http.ResponseWriter
	begun bool
}

func (r *response) WriteHeader(status int) {
	r.ResponseWriter.WriteHeader(status)
	r.begun = r.begun || status >= http.StatusOK
}

func (r *response) Write(p []byte) (int, error) {
	r.begun = true
	return r.ResponseWriter.Write(p)
}

// ReadFrom lets the server copy a large body in its own way.
func (r *response) ReadFrom(from io.Reader) (int64, error) {
	r.begun = true
	return io.Copy(r.ResponseWriter, from)
}

// FlushError and Unwrap are for http.ResponseController.
func (r *response) FlushError() error {
	r.begun = true
	return http.NewResponseController(r.ResponseWriter).Flush()
}

func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }
