package freeport

import (
	"net"
	"testing"
)

func TestNoAddressIsGivenTwice(t *testing.T) {
	given := map[string]bool{}
	for range 500 { // enough that, without reservation, some port would almost surely come up twice
		a, err := Address()
		if err != nil {
			t.Fatal(err)
		}
		if given[a] {
			t.Fatalf("%s was given twice", a)
		}
		given[a] = true
	}
	for a := range given {
		l, err := net.Listen("tcp", a)
		if err != nil {
			t.Fatalf("what was given is not free: %v", err)
		}
		l.Close()
	}
}
