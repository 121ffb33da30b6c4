package ingress_test

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestACallerThatHasLeftGivesUpItsPlace(t *testing.T) {
	step, release := held()
	defer release()
	f := answering(t, step)
	location := f.post("it", headers("Sidestep-Token", token)).header.Get("Location")
	ask := func() *net.TCPConn {
		c, err := net.Dial("tcp", strings.TrimPrefix(f.url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\nPrefer: wait=300\r\n\r\n", location)
		return c.(*net.TCPConn)
	}
	closes, resets, stays := ask(), ask(), ask()
	f.wantWaiting(3)
	closes.Close()
	resets.SetLinger(0)
	resets.Close()
	f.wantWaiting(1)
	release()
	res, err := http.ReadResponse(bufio.NewReader(stays), nil)
	if err != nil {
		t.Fatal(err)
	}
	read(t, res).want(t, http.StatusOK, "", "got it")
}

func TestALocationHasThePrefixOfAGateway(t *testing.T) {
	step, release := held()
	defer release()
	f := answering(t, step)
	const location = "/answers/ns/" + token
	for says, want := range map[string]string{
		"": "", "/": "", "/events": "/events", "/events/": "/events", "/a%20b, /v1.0": "/a%20b/v1.0",
		// These X-Forwarded-Prefix values must not make the Location header point to another host or an unintended path.
		"//stranger.example": "", "/, /stranger.example": "/stranger.example", `/\stranger.example`: "", "https://stranger.example": "",
		"events": "", "/a?b": "", "/a#b": "", "/a b": "", "/a/../b": "", "/" + strings.Repeat("a", 300): "",
	} {
		posted := f.post("it", headers("Sidestep-Token", token, "X-Forwarded-Prefix", says))
		for _, a := range []answer{posted, f.get(location, "X-Forwarded-Prefix", says)} {
			if got := a.header.Get("Location"); got != want+location || !strings.HasSuffix(a.text, " "+got) {
				t.Errorf("%q: the location is %q, want %q; the text is %q", says, got, want+location, a.text)
			}
		}
	}
}
