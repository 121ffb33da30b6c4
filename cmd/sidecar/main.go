// Command sidecar runs chains of steps inside its own pod.
//
//	sidecar --listen ADDR --allow 9101,9102 --trust-keys FILE[,FILE]
//	sidecar --listen ADDR --step resize=9101 --step caption=9102 --trust-keys FILE[,FILE]
//	sidecar make-certificate --ip ADDRESS --tls-key FILE
//
// This package only does the wiring. The logic is in colocate/sidecar.
package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/internal/base/textfile"
	"github.com/sidestep-dev/sidestep/internal/base/version"
)

// Exit statuses.
const (
	exitOK    = 0
	exitError = 1
	exitUsage = 2 // bad flags or unusable keys; nothing was started
)

func main() {
	// The first SIGTERM or SIGINT starts the drain. A second signal ends the process at once.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	context.AfterFunc(ctx, stop)
	os.Exit(run(ctx, os.Args[1:], os.Stdout, os.Stderr))
}

// options are the parsed flags.
type options struct {
	sidecar.Config
	listen string
	keys   []string
	tlsKey string
	await  bool
	drain  time.Duration
}

// usageError reports bad flags or keys, which kept the sidecar from starting.
type usageError struct{ error }

func (e usageError) Unwrap() error { return e.error }

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if len(args) == 1 && (args[0] == "--version" || args[0] == "-version") {
		fmt.Fprintln(stdout, version.String())
		return exitOK
	}
	if len(args) > 0 && args[0] == "make-certificate" {
		return exitStatus(makeCertificate(args[1:], stderr), stderr)
	}
	o, err := parse(args, stderr)
	if err == nil {
		err = serve(ctx, o, stdout)
	}
	return exitStatus(err, stderr)
}

// exitStatus prints err, if there is one, and returns the matching exit status.
func exitStatus(err error, stderr io.Writer) int {
	var u usageError
	switch {
	case err == nil, errors.Is(err, flag.ErrHelp):
		return exitOK
	case errors.As(err, &u):
		fmt.Fprintln(stderr, "sidecar:", err)
		return exitUsage
	}
	fmt.Fprintln(stderr, "sidecar:", err)
	return exitError
}

func parse(args []string, stderr io.Writer) (*options, error) {
	o := new(options)
	flags := flag.NewFlagSet("sidecar", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() {
		fmt.Fprint(stderr, "Usage: sidecar --listen ADDRESS --allow PORT[,PORT] --trust-keys FILE[,FILE] [FLAGS]\n\n"+
			"Runs chains of steps on the loopback address of the pod that it is in, if a trusted\n"+
			"dispatcher has signed the list of steps. SIGTERM drains. A second signal ends it at once.\n"+
			"\"sidecar --version\" says which one this is.\n\nFlags:\n")
		flags.PrintDefaults()
	}
	flags.StringVar(&o.listen, "listen", "", "`ADDRESS` that takes chains; port 0 chooses a free one")
	flags.Func("allow", "`PORTS` of steps that may be called, such as 9101,9102,[::1]:9103", func(s string) error {
		ports, err := sidecar.ParsePorts(s)
		o.Allow = append(o.Allow, ports...)
		return err
	})
	flags.Func("step", "`NAME=PORT` of a step that may be called, also alone and unsigned by the path /NAME; may be given several times", o.step)
	flags.Func("ready", "`PORT[/PATH]` of a step that must take a connection, or answer a GET, for the sidecar to be ready; may be given several times", o.ready)
	flags.Func("trust-keys", "`FILES` of Ed25519 public keys in PEM; read again when they change", func(s string) error {
		o.keys = strings.Split(s, ",")
		return nil
	})
	flags.StringVar(&o.tlsKey, "tls-key", "",
		"`FILE` with a key and a certificate, as \"sidecar make-certificate\" writes it: the address takes TLS as well")
	flags.BoolVar(&o.await, "await-keys", false, "start although files of keys are not there yet, and wait for them")
	flags.IntVar(&o.MaxInFlight, "max-in-flight", sidecar.DefaultMaxInFlight, "most calls of one step at a time")
	flags.Func("concurrency", "`PORT=N`: most calls of that step at a time, while further chains wait; may be given several times", o.concurrency)
	flags.IntVar(&o.MaxChains, "max-chains", sidecar.DefaultMaxChains, "most chains at a time")
	flags.DurationVar(&o.MaxWait, "max-wait", sidecar.DefaultMaxWait,
		"how long a chain may wait for a place at a step that is not its first")
	flags.StringVar(&o.Claims, "claims", "",
		"`FOLDER` for events that do not fit into memory, which the steps see under the same path")
	flags.Int64Var(&o.ClaimBytes, "claim-bytes", sidecar.DefaultClaimBytes, "most `BYTES` in the folder for claims")
	flags.Int64Var(&o.Memory, "memory", sidecar.DefaultMemory, "most `BYTES` of events in memory")
	flags.StringVar(&o.Pod, "pod-uid", "", "`UID` of the pod (default one that is new with each start)")
	flags.StringVar(&o.Namespace, "namespace", "", "`NAMESPACE` of the pod (default: chains of any namespace are run)")
	flags.DurationVar(&o.drain, "drain", 25*time.Second, "how long chains may take to end when told to stop")
	level := flags.String("log-level", "info", "least `LEVEL` that is logged: debug, info, warn or error")
	if err := flags.Parse(args); err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return nil, err
		}
		return nil, usageError{errors.New(`"sidecar --help" lists the flags`)}
	}
	return o, o.finish(flags, *level, stderr)
}

// step parses one --step flag.
func (o *options) step(s string) error {
	name, p, err := sidecar.ParseStep(s)
	if err != nil {
		return err
	}
	if _, twice := o.Names[name]; twice {
		return fmt.Errorf("step %s is there twice", name)
	}
	if o.Names == nil {
		o.Names = make(map[string]uint16)
	}
	o.Names[name] = p.Number
	o.Allow = append(o.Allow, p)
	return nil
}

// ready parses one --ready flag.
func (o *options) ready(s string) error {
	port, _, _ := strings.Cut(s, "/")
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return errors.New("want PORT or PORT/PATH, such as 9101/healthz")
	}
	if o.Ready == nil {
		o.Ready = make(map[uint16]string)
	}
	o.Ready[uint16(n)] = s[len(port):]
	return nil
}

// concurrency parses one --concurrency flag.
func (o *options) concurrency(s string) error {
	before, after, _ := strings.Cut(s, "=")
	port, portErr := strconv.ParseUint(before, 10, 16)
	n, err := strconv.Atoi(after)
	if portErr != nil || err != nil {
		return errors.New("want PORT=N, such as 9101=4")
	}
	if o.Concurrency == nil {
		o.Concurrency = make(map[uint16]int)
	}
	o.Concurrency[uint16(port)] = n
	return nil
}

func (o *options) finish(flags *flag.FlagSet, level string, stderr io.Writer) error {
	switch {
	case flags.NArg() > 0:
		return usageError{fmt.Errorf("unexpected argument %q", flags.Arg(0))}
	case o.listen == "":
		return usageError{errors.New("--listen is missing: want an address such as :9300")}
	case len(o.keys) == 0:
		return usageError{errors.New("--trust-keys is missing: want files of public keys; the dispatcher makes one with --slip-key")}
	}
	var l slog.Level
	if err := l.UnmarshalText([]byte(strings.ToUpper(level))); err != nil {
		return usageError{fmt.Errorf("--log-level is %q: want debug, info, warn or error", level)}
	}
	o.Logger = slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: l}))
	if o.Pod == "" {
		var id [16]byte
		rand.Read(id[:]) // rand.Read never fails
		o.Pod = hex.EncodeToString(id[:])
	}
	if err := o.Validate(); err != nil {
		return usageError{err}
	}
	return nil
}

// heapSpare is the memory in bytes that the process needs besides events. It is added to Go's soft memory limit. Memory left over
// from a burst is returned to the OS as soon as the sidecar is idle.
const heapSpare = 24 << 20

// serve runs until ctx ends, and then drains.
func serve(ctx context.Context, o *options, stdout io.Writer) error {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(heapSpare + 2*o.Memory)
	}
	o.Idle = debug.FreeOSMemory
	if o.tlsKey != "" {
		pair, err := textfile.KeyPair(o.tlsKey, o.tlsKey)
		if err != nil {
			return usageError{fmt.Errorf("--tls-key: %w", err)}
		}
		o.Certificate = &pair
	}
	s, err := sidecar.New(o.Config)
	if err != nil {
		return err
	}
	defer s.Close()
	keys := &sidecar.Keys{Files: o.keys, Await: o.await, Trust: s.Trust, Logger: o.Logger}
	if err := keys.Load(); err != nil {
		return usageError{err}
	}
	l, err := net.Listen("tcp", o.listen)
	if err != nil {
		return err
	}
	srv := sidecar.NewServer(s)
	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }()
	watching, stopWatch := context.WithCancel(context.Background())
	var watch sync.WaitGroup
	watch.Go(func() { keys.Watch(watching) })
	defer watch.Wait()
	defer stopWatch()
	o.Logger.Info("serving", "pod", o.Pod, "processors", runtime.GOMAXPROCS(0))
	fmt.Fprintf(stdout, "http://%s\n", l.Addr())
	select {
	case err := <-served:
		return errors.Join(err, shutdown(srv, 0))
	case <-ctx.Done():
	}
	o.Logger.Info("draining")
	return errors.Join(shutdown(srv, o.drain), <-served)
}

func shutdown(srv *sidecar.Server, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return srv.Shutdown(ctx)
}
