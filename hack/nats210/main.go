// Command nats210 runs a JetStream server of version 2.10 for tests. That is the last version without per-message TTLs.
//
//	test --> go build --> nats210 -dir D -addr 127.0.0.1:4222
//	  '---- stdin: closed when the test is over, however it ends --> exit
//
// It is a separate module, because the main one uses the newest nats-server.
package main

import (
	"flag"
	"fmt"
	"net"
	"os"
	"strconv"

	"github.com/nats-io/nats-server/v2/server"
)

func main() {
	dir := flag.String("dir", "", "folder of the streams")
	addr := flag.String("addr", "", "address to listen at")
	flag.Parse()
	if err := run(*dir, *addr); err != nil {
		fmt.Fprintln(os.Stderr, "nats210:", err)
		os.Exit(1)
	}
}

func run(dir, addr string) error {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	port, err := strconv.Atoi(p)
	if err != nil {
		return err
	}
	s, err := server.NewServer(&server.Options{Host: host, Port: port, JetStream: true, StoreDir: dir, NoLog: true, NoSigs: true})
	if err != nil {
		return err
	}
	s.Start()
	_, _ = os.Stdin.Read(make([]byte, 1))
	s.Shutdown()
	return nil
}
