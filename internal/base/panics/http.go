package panics

import (
	"io"
	"log/slog"
	"net/http"
)

// Handler recovers from panics in h, and answers 500, or aborts the response if writing has already begun. Without it, net/http
// would only log the panic and close the connection.
func Handler(log *slog.Logger, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		watched := &response{ResponseWriter: w}
		defer func() {
			v := recover()
			if v == nil {
				return
			}
			if v != http.ErrAbortHandler {
				_ = Caught(log, v, "method", r.Method, "route", r.Pattern) // log the route, as the path may contain a token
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

// response records whether the handler has started writing.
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

// ReadFrom preserves the server's optimized copying of large bodies.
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
