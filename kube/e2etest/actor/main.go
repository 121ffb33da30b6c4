// Program actor plays the parts of a flow in tests on a cluster:
//
//	actor answer --name NAME [--delay D] [--fail FRACTION]   a step: it answers with the event it got
//	actor refuse                                             a step that answers 400 to all
//	actor approve [--delay D]                                a step that says 202, and clicks its link later
//	actor unjoin                                             a step that answers a joined event with its first part
//	actor collect                                            the end of a flow: it keeps which events came
//	actor post --to URL [--every D] [--data N] [--events N]  a client: it posts events until told to stop
//	actor shop --workflow URL --broker URL --orders N        customers, approver and bank of an order workflow;
//	           [--held]                                      held orders wait until POST /decide/N lets N be decided
//	actor try                                                a stranger: it makes the requests that POST / tells it to
//
// GET /report returns, as JSON, what a collector, client, shop or answering step has seen. GET /work returns a step's load. POST
// /stop stops a client, and POST /to gives it another URL and token.
// If TLS_KEY holds a PEM key and certificate, the actor serves HTTPS.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "actor:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errors.New("want answer, refuse, approve, unjoin, collect, post, shop or try")
	}
	fs := flag.NewFlagSet(args[0], flag.ContinueOnError)
	listen := fs.String("listen", ":"+cmp.Or(os.Getenv("PORT"), "8080"), "`address` to serve on")
	start := fs.Duration("start", 0, "how long it takes to start")
	var h http.Handler
	var play func(context.Context)
	switch args[0] {
	case "answer":
		s := &step{calls: map[string]int{}}
		fs.StringVar(&s.name, "name", "", "what it adds to the event's way")
		fs.DurationVar(&s.delay, "delay", 0, "how long an answer takes")
		fs.Float64Var(&s.fail, "fail", 0, "fraction of requests answered 503")
		fs.StringVar(&s.typ, "type", "", "type of the answer, if not that of the event")
		h = &gauge{Handler: s}
	case "refuse":
		h = &gauge{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "refusing as told", http.StatusBadRequest)
		})}
	case "approve":
		a := &approver{ctx: ctx}
		fs.DurationVar(&a.delay, "delay", time.Second, "time before each click")
		h = a
	case "unjoin":
		h = http.HandlerFunc(unjoin)
	case "collect":
		h = &collector{came: map[string]*arrival{}}
	case "post":
		c := newClient()
		fs.Func("to", "`URL` to post to; each in turn if there are several", func(v string) error {
			c.to = append(c.to, v)
			return nil
		})
		fs.DurationVar(&c.every, "every", 10*time.Millisecond, "time between two events")
		fs.IntVar(&c.data, "data", 1024, "bytes of data of an event")
		fs.IntVar(&c.events, "events", 0, "how many to post; 0: no end")
		h, play = c, c.run
	case "shop":
		s := newShop()
		fs.StringVar(&s.Workflow, "workflow", "", "`URL` that takes orders")
		fs.StringVar(&s.Broker, "broker", "", "`URL` that takes cancellations")
		fs.IntVar(&s.Orders, "orders", 0, "how many to post")
		fs.BoolVar(&s.held, "held", false, "decide orders only when told to")
		h, play = s, s.Run
	case "try":
		h = http.HandlerFunc(stranger)
	default:
		return fmt.Errorf("unknown part %q: want answer, refuse, approve, unjoin, collect, post, shop or try", args[0])
	}
	if err := fs.Parse(args[1:]); err != nil {
		return err
	}
	if fs.NArg() > 0 {
		return fmt.Errorf("unexpected %q", fs.Arg(0))
	}
	time.Sleep(*start)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	mux.Handle("/", h)
	return serve(ctx, *listen, mux, play)
}

// serve serves h until ctx ends, and then shuts down gracefully.
func serve(ctx context.Context, address string, h http.Handler, play func(context.Context)) error {
	server := &http.Server{Addr: address, Handler: h, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	listen := server.ListenAndServe
	if key := []byte(os.Getenv("TLS_KEY")); len(key) > 0 {
		pair, err := tls.X509KeyPair(key, key)
		if err != nil {
			return fmt.Errorf("TLS_KEY: %w", err)
		}
		server.TLSConfig = &tls.Config{Certificates: []tls.Certificate{pair}}
		listen = func() error { return server.ListenAndServeTLS("", "") }
	}
	go func() { failed <- listen() }()
	if play != nil {
		go play(ctx)
	}
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return server.Shutdown(ctx)
}
