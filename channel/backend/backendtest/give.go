package backendtest

import (
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// giveProperties test subscriptions that implement backend.Giver.
var giveProperties = []property{
	{"a record that is given is the other member's", givenIsTheOthers},
	{"a record that is given to nobody is not lost", givenToNobody},
	{"a record that was given is not lost with its member", givenAndBack},
}

// addressWithin is how long a new subscription may take to get its Giver.Address.
const addressWithin = 2 * time.Second

// giver subscribes to a log and waits until the subscription has an Address. It skips the test if Give is unsupported.
func (f *fixture) giver(b backend.Backend, log string) backend.Giver {
	f.Helper()
	s, ok := f.subscribe(b, log, "g").(backend.Giver)
	for end := time.Now().Add(addressWithin); ok && s.Address() == ""; time.Sleep(time.Millisecond) {
		ok = time.Now().Before(end)
	}
	if !ok {
		f.Skip("members cannot give records to one another")
	}
	return s
}

func givenIsTheOthers(f *fixture) {
	b := f.connect()
	log := f.log(b, false, "g")
	first := f.giver(b, log)
	id := strings.Repeat("x", 10<<10)
	f.publish(b, log, id)
	d := f.receive(first)
	other := f.giver(f.connect(), log)
	if !first.Give(d, other.Address()) {
		f.Fatal("the record could not be given")
	}
	got := f.receive(other)
	if idOf(got) != id || !slices.Equal(got.Header, d.Header) || got.Offset != d.Offset || got.Incarnation != d.Incarnation || got.Redelivered {
		f.Errorf("received %+v with %d bytes, want what was given", got.Header, len(got.Data))
	}
	f.closeSub(first) // must not cause a redelivery, because the record was handed over
	f.ack(other, got)
	f.wantLag(b, log, "g", 0)
	f.fence(b, log, other)
}

func givenToNobody(f *fixture) {
	b := f.connect()
	log := f.log(b, false, "g")
	first, gone := f.giver(b, log), f.giver(b, log)
	address := gone.Address()
	f.closeSub(gone)
	f.publish(b, log, "1")
	d := f.receive(first)
	if first.Give(d, address) {
		if d = f.receive(first); idOf(d) != "1" || !d.Redelivered {
			f.Errorf("received %s, redelivered %t; want 1, for the second time", idOf(d), d.Redelivered)
		}
	}
	f.ack(first, d)
	f.wantLag(b, log, "g", 0)
}

func givenAndBack(f *fixture) {
	b := f.connect()
	log := f.log(b, false, "g")
	first := f.giver(b, log)
	f.publish(b, log, "1")
	d := f.receive(first)
	other := f.giver(f.connect(), log)
	if !first.Give(d, other.Address()) {
		f.Fatal("the record could not be given")
	}
	f.receive(other)
	f.closeSub(other)
	if d = f.receive(first); idOf(d) != "1" {
		f.Errorf("received %s, want 1, which its member has not acked", idOf(d))
	}
	f.ack(first, d)
	f.wantLag(b, log, "g", 0)
}
