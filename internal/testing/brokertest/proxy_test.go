package brokertest

import (
	"net"
	"testing"
	"time"
)

// A child process that was forked just before the cut holds the proxy's listener until it runs its program.
func TestMendWaitsForItsPort(t *testing.T) {
	p := StartProxy(t, FreeAddress(t))
	p.Cut()
	held, err := net.Listen("tcp", p.Address())
	if err != nil {
		t.Fatal(err)
	}
	time.AfterFunc(50*time.Millisecond, func() { held.Close() })
	p.Mend()
	if p.proxy == nil {
		t.Error("the proxy is still cut")
	}
}
