package workflow

import (
	"bytes"
	"strings"
	"testing"
	"time"
)

const keepingHead = "document: {dsl: 1.0.3, namespace: n, name: w, version: 1.0.0, metadata: {sidestep.dev/keep: reference}}\n"

func TestMistakesWithKeep(t *testing.T) {
	const keeps, get = "metadata: {sidestep.dev/keep: reference}, ", "call: http, with: {method: get, endpoint: 'http://a'"
	for rest, want := range map[string]string{
		"do: [a: {" + keeps + "wait: PT1S}]":                                     "is only for a task with an answer",
		"do: [a: {" + keeps + get + ", output: raw}}]":                           "leave out one of them",
		"do: [a: {metadata: {sidestep.dev/keep: referenze}, " + get + "}}]":      `did you mean "reference"`,
		"do: [a: {set: .}]\nschedule: {on: {one: {with: {type: t}}}, read: raw}": "leave out one of them",
	} {
		if _, err := Parse([]byte(keepingHead + rest)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", rest, err, want)
		}
	}
}

func TestOnlyTheRunsOwnReferencesAreFiles(t *testing.T) {
	for body, want := range map[string]string{
		`.`:                        "the file",
		`.size = 1`:                "the file",
		`{film: .}`:                "JSON",
		`. + {done: true}`:         "JSON",
		`.sidestepReference = "a"`: "not of this run",
		`.contentType = "a\nb"`:    "line break",
		`{} | signed_url`:          "wants a reference of this run",
		`signed_url("2y")`:         "from 1s to 366d",
	} {
		p, err := Parse([]byte(keepingHead + "do: [a: {call: http, with: {method: put, endpoint: 'http://a', body: '${ " + body + " }'}}]"))
		if err != nil {
			t.Fatal(err)
		}
		r, _ := p.Start("1", Message{File: &File{Size: 1 << 30, Claim: "claim"}})
		if files, err := FilesIn(bytes.NewReader(r.Save())); len(files) != 1 {
			t.Errorf("the saved run has the files %v, %v", files, err)
		}
		if r, err = Restore(r.Save(), Compile); err != nil {
			t.Fatal(err)
		}
		got := "JSON"
		if step := r.Advance(time.Now); step.Fault != nil {
			got = step.Fault.Detail
		} else if sent := step.Effects[0].Request.Inserts; len(sent) == 1 && sent[0].Size == 1<<30 && sent[0].Claim == "claim" {
			got = "the file"
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", body, got, want)
		}
	}
}

func TestAWorkflowWithoutKeepKnowsNoReferences(t *testing.T) {
	const input = `{"sidestepReference":"a"}`
	p, err := Parse([]byte("document: {dsl: 1.0.3, namespace: n, name: w, version: 1.0.0}\ndo: [a: {set: .}]"))
	if err != nil {
		t.Fatal(err)
	}
	r, _ := p.Start("1", Message{Data: []byte(input)})
	if saved, step := r.Save(), r.Advance(time.Now); string(step.Output) != input || !bytes.HasPrefix(saved, []byte(`{"format":1,"id"`)) {
		t.Errorf("got %+v, saved as %s", step, saved)
	}
}
