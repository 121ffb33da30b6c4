package command

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// shownBytes limits how much of an answer is printed to a terminal, and how much of an error response is read.
const shownBytes = 64 << 10

// flowAnswer is the output of send with -o json.
type flowAnswer struct {
	// ID is the id of the event that was sent.
	ID     string `json:"id"`
	Status int    `json:"status"`
	// Repeat is set if an event with this source and id was accepted before. The duplicate starts no run.
	Repeat bool `json:"repeat,omitempty"`
	// Location is where the answer can be fetched later, relative to the flow's address.
	Location   string            `json:"location,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	// Data holds the answer's data if it is JSON. Otherwise DataBase64 holds it.
	Data       json.RawMessage `json:"data,omitempty"`
	DataBase64 []byte          `json:"dataBase64,omitempty"`
	Problem    json.RawMessage `json:"problem,omitempty"`
}

// showAnswer prints a channel's response: the answer's data to stdout, and everything else to stderr. It returns an error if the
// event was refused, the flow failed, or an expected answer did not arrive in time.
func (a *app) showAnswer(s *sending, res *http.Response, took time.Duration) error {
	answer := flowAnswer{ID: s.id, Status: res.StatusCode, Location: res.Header.Get("Location"), Attributes: attributesOf(res.Header)}
	if answer.Repeat = res.Header.Get("Sidestep-Repeat") != ""; answer.Repeat {
		a.notes.Printf("%s is a repeat, and starts no new run\n", terminal.Text(s.id))
	}
	if res.StatusCode == http.StatusOK {
		return a.showEvent(&answer, res.Body, took)
	}
	body, err := io.ReadAll(io.LimitReader(res.Body, shownBytes))
	if err != nil {
		return err
	}
	var said struct{ Detail, StepAnswer, Error string }
	text, why := strings.TrimSpace(string(body)), a.next("why "+words(s.id))
	_ = json.Unmarshal(body, &said) // the body may be plain text instead
	switch {
	case res.StatusCode == http.StatusNoContent:
		a.notes.Printf("%s is completed after %s, without an answer\n", terminal.Text(s.id), terminal.Brief(took))
	case res.StatusCode == http.StatusAccepted && answer.Location != "":
		err = fmt.Errorf("%s is accepted, and has no answer after %s; where it is:\n  %s", s.id, terminal.Brief(took), why)
	case res.StatusCode == http.StatusAccepted:
		a.notes.Printf("%s\n", terminal.Text(strings.TrimSuffix(s.id+" is accepted; "+text, "; ")))
	case said.Detail != "":
		answer.Problem = body
		stepSaid, _, _ := strings.Cut(strings.TrimSpace(said.StepAnswer), "\n")
		err = fmt.Errorf("%s has failed at %s\n  %s", s.id, strings.TrimSuffix(said.Detail+": "+stepSaid, ": "), why)
	case said.Error != "":
		return errors.New(said.Error)
	default:
		return fmt.Errorf("the event was refused (%s): %s", res.Status, text)
	}
	if a.asJSON() {
		answer.Attributes = nil
		return errors.Join(printJSON(a, answer), err)
	}
	return err
}

func (a *app) showEvent(answer *flowAnswer, data io.Reader, took time.Duration) error {
	if a.asJSON() {
		all, err := io.ReadAll(data)
		if err != nil {
			return err
		}
		if answer.DataBase64 = all; strings.Contains(answer.Attributes["datacontenttype"], "json") && json.Valid(all) {
			answer.Data, answer.DataBase64 = all, nil
		}
		return printJSON(a, answer)
	}
	a.notes.Printf("%s\n", terminal.Text(strings.TrimSuffix(
		fmt.Sprintf("%s is answered after %s: %s", answer.ID, terminal.Brief(took), answer.Attributes["type"]), ": ")))
	if !a.screen.Terminal {
		_, err := io.Copy(a.Stdout, data)
		return err
	}
	head, err := io.ReadAll(io.LimitReader(data, shownBytes+1))
	switch {
	case err != nil || len(head) == 0:
	case len(head) > shownBytes || !utf8.Valid(head):
		a.notes.Printf("Its data is too long for a terminal, or no text: \"> FILE\" saves it.\n")
	default:
		a.screen.Printf("%s\n", terminal.Lines(strings.TrimRight(strings.ReplaceAll(string(head), "\r\n", "\n"), "\n")))
	}
	return err
}

// attributesOf extracts the CloudEvents attributes from the Ce- and Content-Type headers.
func attributesOf(h http.Header) map[string]string {
	all := make(map[string]string)
	for field, values := range h {
		if name, ok := strings.CutPrefix(strings.ToLower(field), "ce-"); ok {
			var err error
			if all[name], err = url.PathUnescape(values[0]); err != nil {
				all[name] = values[0]
			}
		}
	}
	if kind := h.Get("Content-Type"); kind != "" {
		all["datacontenttype"] = kind
	}
	return all
}
