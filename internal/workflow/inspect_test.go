package workflow

import (
	"testing"
	"time"
)

func TestADeadRunShowsTheInputOfTheRoundThatFailed(t *testing.T) {
	p, err := Compile(`{"document": {"dsl": "1.0.3", "namespace": "n", "name": "w", "version": "1.0.0"}, "do": [
		{"each": {"for": {"in": "[1, 0, 2]"}, "metadata": {"sidestep.dev/parallel": 3}, "do": [
			{"pick": {"set": {"n": "${ $item }"}}},
			{"ask": {"call": "http", "with": {"method": "post", "endpoint": "http://shop.example", "body": "${ 1 / .n }"}}}]}}]}`)
	if err != nil {
		t.Fatal(err)
	}
	run, err := p.Start("id", Message{ContentType: "application/json", Data: []byte("{}")})
	if err != nil {
		t.Fatal(err)
	}
	step := run.Advance(time.Now)
	if run, err = Restore(run.Save(), Compile); err != nil || step.Fault == nil {
		t.Fatal(step, err)
	}
	if got := run.Inspect(step.Tasks[0], 100); string(got.Input) != `{"n":0}` || got.Cut {
		t.Errorf("the input is %s, cut: %t", got.Input, got.Cut)
	}
	if got := run.Inspect(step.Tasks[0], 4); string(got.Input) != `{"n"` || !got.Cut {
		t.Errorf("four bytes of the input are %s, cut: %t", got.Input, got.Cut)
	}
}
