package sidecar

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// Config configures a Sidecar. Pod and Allow are required.
type Config struct {
	// Pod identifies this pod: its UID, or else an id that is new with each process. Routing slips for other pods are refused.
	Pod string
	// Namespace is the pod's namespace. If empty, routing slips for any namespace are accepted.
	Namespace string
	// Allow lists the ports of the steps that may be called. A routing slip that names any other port is refused.
	Allow []Port
	// Names maps step names to ports in Allow. A named step can also be called without a routing slip, at a path that begins with its
	// name. This is how the steps of a Knative Service are called.
	Names map[string]uint16
	// Ready lists the steps' readiness probes, as an HTTP GET path for each port. An empty path means a TCP probe. The ports must be in
	// Allow. The sidecar is ready only if all probes pass.
	Ready map[uint16]string
	// Certificate, if not nil, enables TLS. Plain HTTP is still served on the same port.
	Certificate *tls.Certificate
	// MaxInFlight limits the concurrent calls to each step; 64 if zero.
	MaxInFlight int
	// Concurrency gives steps a lower limit than MaxInFlight, by port. A chain that begins at such a step waits for a slot, and is not
	// refused: Knative Serving has chosen this pod, and scales by the requests that are under way.
	Concurrency map[uint16]int
	// MaxChains limits the chains in the pod, including waiting chains; 1024 if zero.
	MaxChains int
	// MaxWait limits how long a chain waits for a slot at a step; 10 s if zero. A request can only lower it.
	MaxWait time.Duration
	// Inline is the size up to which an event's data is always kept in memory; 256 KiB if zero.
	Inline int
	// Memory is the budget in bytes for events in memory; 64 MiB if zero. The answers of steps may briefly exceed it. New chains are then
	// refused.
	//
	// An event larger than Inline may use up to an eighth of the budget, but only while half of the budget is free. Otherwise it goes to a
	// file.
	Memory int64
	// Claims is the folder for payloads that do not fit in memory. The steps must see it at the same path. If empty, a chain
	// stops when its event does not fit.
	Claims string
	// ClaimBytes limits the total size of the files in Claims; 1 GiB if zero.
	ClaimBytes int64
	// MaxEventBytes limits the data of one event; 5 GiB if zero.
	MaxEventBytes int64
	// KeepAlive is the interval between heartbeats (102 Processing) while a chain runs; 10 s if zero.
	KeepAlive time.Duration
	// Idle, if not nil, is called once whenever the sidecar has become idle for a few seconds.
	Idle func()
	// Logger logs failures. If nil, nothing is logged.
	Logger *slog.Logger
}

// Defaults of Config.
const (
	DefaultMaxInFlight   = 64
	DefaultMaxChains     = 1024
	DefaultMaxWait       = 10 * time.Second
	DefaultInline        = 256 << 10
	DefaultMemory        = 64 << 20
	DefaultClaimBytes    = 1 << 30
	DefaultMaxEventBytes = 5 << 30
	DefaultKeepAlive     = 10 * time.Second
)

// MaxPorts bounds Config.Allow.
const MaxPorts = 64

// Port is a step's port on the pod's loopback address.
type Port struct {
	Number uint16
	// IPv6 is true if the step listens on ::1 instead of 127.0.0.1.
	IPv6 bool
}

// Address returns the host and port to dial.
func (p Port) Address() string {
	host := "127.0.0.1"
	if p.IPv6 {
		host = "::1"
	}
	return net.JoinHostPort(host, strconv.Itoa(int(p.Number)))
}

// ParsePorts reads a list such as "9101,9102,[::1]:9103". Only loopback addresses are allowed.
func ParsePorts(s string) ([]Port, error) {
	var ports []Port
	for _, part := range strings.Split(s, ",") {
		p, err := parsePort(strings.TrimSpace(part))
		if err != nil {
			return nil, fmt.Errorf("%q: %w", part, err)
		}
		ports = append(ports, p)
	}
	return ports, nil
}

func parsePort(s string) (Port, error) {
	var p Port
	if strings.Contains(s, ":") {
		a, err := netip.ParseAddrPort(s)
		if err != nil || (a.Addr() != netip.IPv6Loopback() && a.Addr() != netip.AddrFrom4([4]byte{127, 0, 0, 1})) {
			return p, fmt.Errorf("want a port, or one with 127.0.0.1: or [::1]: before it")
		}
		p = Port{Number: a.Port(), IPv6: a.Addr().Is6()}
	} else {
		n, err := strconv.ParseUint(s, 10, 16)
		if err != nil {
			return p, fmt.Errorf("want a port, 1 to 65535")
		}
		p.Number = uint16(n)
	}
	if p.Number == 0 {
		return p, fmt.Errorf("want a port, 1 to 65535")
	}
	return p, nil
}

// ParseStep reads NAME=PORT, such as resize=9101 or resize=[::1]:9101.
func ParseStep(s string) (name string, p Port, err error) {
	name, port, found := strings.Cut(s, "=")
	if !found || !wire.IsStepName(name) {
		return "", p, fmt.Errorf("%q: want NAME=PORT, the name of letters, digits, '-', '_' and '.'", s)
	}
	if p, err = parsePort(port); err != nil {
		return "", p, fmt.Errorf("%q: %w", s, err)
	}
	return name, p, nil
}

// Validate checks the Config.
func (c *Config) Validate() error {
	switch {
	case c.Pod == "" || len(c.Pod) > 253 || strings.ContainsFunc(c.Pod, func(r rune) bool { return r <= ' ' || r >= 0x7f }):
		return fmt.Errorf("pod %.32q: want its UID, of printable ASCII without spaces", c.Pod)
	case len(c.Allow) == 0:
		return fmt.Errorf("no ports are allowed: there would be no step to call")
	case len(c.Allow) > MaxPorts:
		return fmt.Errorf("%d ports are allowed, at most %d can be", len(c.Allow), MaxPorts)
	case c.MaxInFlight < 0 || c.MaxChains < 0 || c.MaxWait < 0 || c.Inline < 0 || c.Memory < 0 || c.ClaimBytes < 0 ||
		c.MaxEventBytes < 0 || c.KeepAlive < 0:
		return fmt.Errorf("a limit is negative; 0 stands for its default")
	case c.Claims != "" && !filepath.IsAbs(c.Claims):
		return fmt.Errorf("claims folder %q: want an absolute path, which is the same for the steps", c.Claims)
	}
	for i, p := range c.Allow {
		if p.Number == 0 {
			return fmt.Errorf("port 0 is allowed, which is none")
		}
		if slices.ContainsFunc(c.Allow[:i], func(q Port) bool { return q.Number == p.Number }) {
			return fmt.Errorf("port %d is allowed twice", p.Number)
		}
	}
	for port := range c.Ready {
		if !slices.ContainsFunc(c.Allow, func(p Port) bool { return p.Number == port }) {
			return fmt.Errorf("readiness of port %d: want a port that is allowed", port)
		}
	}
	for port, n := range c.Concurrency {
		if n < 1 || !slices.ContainsFunc(c.Allow, func(p Port) bool { return p.Number == port }) {
			return fmt.Errorf("concurrency %d at port %d: want at least 1, and a port that is allowed", n, port)
		}
	}
	for name, port := range c.Names {
		if !wire.IsStepName(name) || !slices.ContainsFunc(c.Allow, func(p Port) bool { return p.Number == port }) {
			return fmt.Errorf("step %.64q at port %d: want a name of letters, digits, '-', '_' and '.', and a port that is allowed", name, port)
		}
	}
	return nil
}

func (c Config) withDefaults() Config {
	def := func(v *int64, d int64) {
		if *v == 0 {
			*v = d
		}
	}
	if c.MaxInFlight == 0 {
		c.MaxInFlight = DefaultMaxInFlight
	}
	if c.MaxChains == 0 {
		c.MaxChains = DefaultMaxChains
	}
	if c.Inline == 0 {
		c.Inline = DefaultInline
	}
	def(&c.Memory, DefaultMemory)
	def(&c.ClaimBytes, DefaultClaimBytes)
	def(&c.MaxEventBytes, DefaultMaxEventBytes)
	def((*int64)(&c.MaxWait), int64(DefaultMaxWait))
	def((*int64)(&c.KeepAlive), int64(DefaultKeepAlive))
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}
