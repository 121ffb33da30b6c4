package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// page is the unread remainder of a documentation page.
type page struct {
	t    *testing.T
	text string
}

func openPage(t *testing.T, path string) *page {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return &page{t, string(text)}
}

// section narrows the page to the text under a second-level heading.
func (p *page) section(heading string) {
	p.t.Helper()
	_, rest, found := strings.Cut(p.text, "\n## "+heading+"\n")
	if !found {
		p.t.Fatalf("the page has no section %q", heading)
	}
	p.text, _, _ = strings.Cut(rest, "\n## ")
}

// block consumes the next fenced block in the given language. Program output has the language "".
func (p *page) block(language string) string {
	p.t.Helper()
	at := regexp.MustCompile("(?ms)^```" + language + "\n(.*?)^```$").FindStringSubmatchIndex(p.text)
	if at == nil {
		p.t.Fatalf("the page has no further block of %q", language)
	}
	found := p.text[at[2]:at[3]]
	p.text = p.text[at[1]:]
	return found
}

// prints checks that a command's terminal output matches want, ignoring numbers.
func (w *session) prints(line, want string) {
	w.t.Helper()
	got, status := onTerminal(w.t, w.dir, "", w.sidestep, append(strings.Fields(line), "--address", w.admin)...)
	if got = screenOf(got); status != 0 || withoutNumbers(got) != withoutNumbers(want) {
		w.t.Errorf("sidestep %s ends with %d and prints\n%s\nwhere the page has\n%s", line, status, got, want)
	}
}

func withoutNumbers(text string) string {
	text = regexp.MustCompile(`(\d) (Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)\b`).ReplaceAllString(text, "$1 Mon")
	for _, r := range [][2]string{
		{` --address \S+`, ""}, // the docs omit this flag
		{`\d+(:\d+)*(\.\d+)?`, "N"},
		{`N m?s\b`, "TIME"},
		{`N ([KMG]i)?B\b`, "SIZE"},
		{`N times as long|N % (slower|faster)|as fast`, "SPEED"},
		{` +`, " "},
	} {
		text = regexp.MustCompile(r[0]).ReplaceAllString(text, r[1])
	}
	return strings.TrimSpace(text)
}
