package adminapi

import (
	"reflect"
	"testing"
	"time"
)

func at(ms int, channel, leg, id, answer string) Hop {
	h := Hop{Start: time.UnixMilli(int64(ms)), Namespace: "n", Channel: channel, Leg: leg, Source: "/s", ID: id, Status: 202}
	if answer != "" {
		h.AnswerID, h.AnswerSource = answer, "/s"
	}
	return h
}

// Ways must build a separate timeline each time an event enters a flow, even if steps change its id and hops arrive out of order.
func TestAnEventGoesOneWayInEachFlow(t *testing.T) {
	t.Parallel()
	ways := Ways([]Hop{
		at(4, "orders-kn-sequence-1", ToStep, "priced-1", ""),
		at(1, "orders-kn-sequence-0", FromOutside, "1", ""),
		at(2, "notify-kn-parallel", FromOutside, "1", ""),
		at(3, "orders-kn-sequence-0", ToStep, "1", "priced-1"),
		at(5, "notify-kn-parallel", ToStep, "1", ""),
		at(6, "orders-kn-sequence-0", FromOutside, "1", ""),
		at(7, "orders-kn-sequence-0", ToStep, "1", ""),
	})
	var got [][]int64
	for _, w := range ways {
		var starts []int64
		for _, h := range w.Hops {
			starts = append(starts, h.Start.UnixMilli())
		}
		got = append(got, starts)
	}
	if want := [][]int64{{1, 3, 4}, {2, 5}, {6, 7}}; !reflect.DeepEqual(got, want) {
		t.Errorf("got hops at %v, want %v", got, want)
	}
}

func TestWhichEventsAreMeantArrives(t *testing.T) {
	t.Parallel()
	want := Choice{Namespace: "n", Limit: 7, Events: EventChoice{
		Find: "a&b", Trace: "4bf92f3577b34da6a3ce929d0e0e4736", Troubled: true, Before: time.Unix(1, 5).UTC(), Names: Names([]EventName{{"/s", `1"`}, {"", "2"}}),
	}}
	got, err := parseChoice(want.Query(), eventParameters...)
	if err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if names := got.Events.EventNames(); len(names) != 2 || names[0] != (EventName{"/s", `1"`}) {
		t.Errorf("the names are %q", names)
	}
	for _, bad := range []EventChoice{{Names: "1"}, {Names: `["1"]`}} {
		if c, err := parseChoice(Choice{Events: bad}.Query(), eventParameters...); err == nil {
			t.Errorf("%+v is taken as %+v", bad, c)
		}
	}
	if _, err := parseChoice(want.Query()); err == nil {
		t.Error("dead letters are chosen by what chooses among events")
	}
}

func TestEachPartOfAJoinGoesOnAsTheJoinedEvent(t *testing.T) {
	t.Parallel()
	hops := []Hop{
		{ID: "paid", Leg: FromOutside},
		{ID: "packed", Leg: FromOutside},
		{ID: "paid", Leg: ToReply, For: "key", AnswerID: "joined"},
		{ID: "packed", Leg: ToReply, For: "key", AnswerID: "joined"},
		{ID: "packed", Leg: ToStep, Step: "not joined"},
		{ID: "joined", Leg: ToStep, AnswerID: "shipped"},
		{ID: "shipped", Leg: ToStep, UnderWay: true},
	}
	ways := Ways(hops)
	if len(ways) != 2 || len(ways[0].Hops) != 3 || len(ways[1].Hops) != 4 || len(ways[0].UnderWay) != 1 || len(ways[1].UnderWay) != 1 {
		t.Errorf("got %+v", ways)
	}
	if n := len(HopsOf(ways)); n != len(hops) {
		t.Errorf("the ways have %d hops, want %d", n, len(hops))
	}
	if n := len(new(Choice).Newest(ways, 1)); n != 2 {
		t.Errorf("a page has %d of the two parts, and the next one begins behind both", n)
	}
}
