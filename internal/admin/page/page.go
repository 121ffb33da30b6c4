package page

import (
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"path"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

//go:embed static/*.html static/*.css static/*.js static/*.svg
var static embed.FS

// Prefix is the URL prefix of the page's assets. The index is served at "/".
const Prefix = "/page/"

const (
	sessionPath = Prefix + "session"
	tokenHeader = "Sidestep-Page"

	keyParameter = "key"
)

// policy is the Content-Security-Policy. It allows requests only to this server, and forbids framing the page.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

const otherName = "call this address by its IP address, as localhost, or by the name that it listens at (--admin NAME:PORT): " +
	"any other name could be a stranger's, whose page would then read what is here"

// Page serves the web UI of one admin server.
type Page struct {
	// Payloads allows browsers to see event data.
	Payloads bool
	// Place is a short label for the source of the page's data, such as a cluster. It is empty for the local process.
	Place string
	// Name is the host name that the admin server listens on. It is empty if the listen address has no host name.
	Name string
	// Key, if set, is a secret that browsers must send: first in the Link, and then in a cookie.
	Key string

	token string
}

// New returns a Page with a fresh random token, which protects its actions against cross-site requests.
func New(place string, payloads bool) *Page {
	return &Page{Payloads: payloads, Place: place, token: rand.Text()}
}

// Link returns the URL to open in a browser on this machine, given the address of the admin server.
func (p *Page) Link(admin string) string {
	host, port, err := net.SplitHostPort(admin)
	if ip, bad := netip.ParseAddr(host); err == nil && (host == "" || bad == nil && ip.IsUnspecified()) {
		admin = net.JoinHostPort("127.0.0.1", port)
	}
	if p.Key != "" {
		return "http://" + admin + "/?" + keyParameter + "=" + p.Key
	}
	return "http://" + admin + "/"
}

// Wrap returns a handler that serves the page and passes other requests to the given handler, the admin server. It rejects
// requests with a foreign host name or without the Key. Probes and metrics are exempt, because they reveal nothing about events.
func (p *Page) Wrap(next http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", own(func(w http.ResponseWriter, r *http.Request) { serveFile(w, r, "index.html") }))
	mux.HandleFunc("GET "+Prefix+"{file}", own(func(w http.ResponseWriter, r *http.Request) { serveFile(w, r, r.PathValue("file")) }))
	mux.HandleFunc("GET "+sessionPath, own(p.session))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		switch {
		case p.mine(r):
			r = r.Clone(r.Context())
			// The request comes from our own script. Remove Origin, because the API rejects actions that have this header.
			r.Header.Del("Origin")
			r.Header.Set(adminapi.CommandHeader, "yes")
		case !p.Payloads && fromBrowser(r) && hasPayloads(r.URL.Path) && r.URL.Query().Has("data"):
			refuse(w, "browsers are not shown payloads here: start the program with --show-payloads, or use the command sidestep")
			return
		}
		next.ServeHTTP(w, r)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/metrics", "/healthz", "/readyz":
			next.ServeHTTP(w, r)
			return
		}
		switch {
		case !p.IsNamed(r.Host) && !byProgram(r):
			refuse(w, otherName)
		case p.Key != "" && !p.enter(w, r):
		default:
			mux.ServeHTTP(w, r)
		}
	})
}

// enter reports whether the request has a cookie with p.Key. A browser gets that cookie by opening a URL that contains the key. If enter
// returns false, it has already responded, either with the cookie or with a refusal.
func (p *Page) enter(w http.ResponseWriter, r *http.Request) bool {
	_, port, _ := net.SplitHostPort(r.Host)
	name := "sidestep-" + port // put the port in the cookie's name, because all ports of a host share cookies
	if r.Method == http.MethodGet && r.URL.Path == "/" && isSame(r.URL.Query().Get(keyParameter), p.Key) {
		http.SetCookie(w, &http.Cookie{Name: name, Value: p.Key, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode})
		// Use Refresh, not a redirect: if the link was clicked on another site, a redirect would not carry the SameSite cookie.
		own(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Refresh", "0; url=/") })(w, r)
		return false
	}
	for _, c := range r.CookiesNamed(name) {
		if isSame(c.Value, p.Key) {
			return true
		}
	}
	refuse(w, "open the whole link that the command has printed, with its "+keyParameter+": this page is for the user who started it")
	return false
}

func isSame(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// hasPayloads reports whether a route can return event data.
func hasPayloads(path string) bool {
	return path == adminapi.DeadLettersPath || path == adminapi.ShadowsPath || path == adminapi.RunsPath ||
		path == adminapi.RecordedPath || path == adminapi.WhyPath
}

// own wraps a handler for the page's own files, adding security headers.
func own(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
		serve(w, r)
	}
}

func serveFile(w http.ResponseWriter, r *http.Request, name string) {
	http.ServeFileFS(w, r, static, path.Join("static", name))
}

// session serves the CSRF token and the settings to the UI's script. The same-origin policy keeps other sites from reading them.
func (p *Page) session(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]any{ // fails only if the browser has disconnected
		"token": p.token, "payloads": p.Payloads, "place": p.Place,
	})
}

// mine reports whether r comes from the UI's own script: it has the same origin, and carries the token.
func (p *Page) mine(r *http.Request) bool {
	origin, token := r.Header.Values("Origin"), r.Header.Get(tokenHeader)
	return len(origin) == 1 && (origin[0] == "http://"+r.Host || origin[0] == "https://"+r.Host) && p.IsNamed(r.Host) && isSame(token, p.token)
}

// fromBrowser reports whether a request comes from a browser, judging by headers that scripts cannot suppress.
func fromBrowser(r *http.Request) bool {
	return r.Header.Get("Sec-Fetch-Mode") != "" || strings.HasPrefix(r.Header.Get("User-Agent"), "Mozilla/")
}

// IsNamed reports whether host, ignoring any port, is an IP address, localhost or the server's own name. Other names are not
// trusted: an attacker could point a domain at this server (DNS rebinding) and so gain same-origin access.
func (p *Page) IsNamed(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil || strings.EqualFold(host, "localhost") || p.Name != "" && strings.EqualFold(host, p.Name)
}

// byProgram reports whether r comes from a program such as the sidestep command, which sends no Accept header. A web page cannot imitate
// that: browsers add Accept to every request whose response the page can read.
func byProgram(r *http.Request) bool {
	return len(r.Header["Accept"]) == 0 && !fromBrowser(r)
}

func refuse(w http.ResponseWriter, why string) { http.Error(w, why, http.StatusForbidden) }
