// Package freeport reserves free ports, for callers that must know a port before they listen on it, or that reuse it after
// killing its server.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// reserved holds the listeners that tell other processes which ports are taken. They stay open until this process exits.
var reserved struct {
	sync.Mutex
	listeners []net.Listener
}

// markerHost is an otherwise unused loopback address. A listener on one of its ports signals to other processes that the same
// port on 127.0.0.1 is reserved.
const markerHost = "127.12.0.1"

// Address returns a free loopback address. Its port is below the kernel's ephemeral range, and no other caller gets it while this
// process runs, so it stays free while its server is down. Address is safe for concurrent use, even across processes.
func Address() (string, error) {
	for range 1000 {
		port := 12000 + rand.IntN(20000)
		marker, err := net.Listen("tcp", fmt.Sprintf("%s:%d", markerHost, port))
		// Skip a port that is already reserved. EADDRNOTAVAIL only means that markerHost does not exist, as on macOS.
		if err != nil && !errors.Is(err, syscall.EADDRNOTAVAIL) {
			continue
		}
		address := fmt.Sprintf("127.0.0.1:%d", port)
		l, err := net.Listen("tcp", address)
		if err != nil {
			if marker != nil {
				marker.Close()
			}
			continue
		}
		release(l)
		if marker != nil {
			reserved.Lock()
			reserved.listeners = append(reserved.listeners, marker)
			reserved.Unlock()
		}
		return address, nil
	}
	return "", errors.New("no free port found")
}
