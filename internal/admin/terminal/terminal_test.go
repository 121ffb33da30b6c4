package terminal

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestWhereThereIsNoTerminalNothingMovesAndNothingIsColoured(t *testing.T) {
	t.Setenv("TERM", "xterm")
	t.Setenv("CI", "")
	file, err := os.Create(filepath.Join(t.TempDir(), "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	for _, w := range []io.Writer{new(bytes.Buffer), file, null} {
		if s := New(w, false); s.Live || s.Colour || s.ASCII || s.Width != 80 {
			t.Errorf("%T: got %+v", w, s)
		}
	}
	var b bytes.Buffer
	s := New(&b, true)
	task := s.Task("boil water")
	task.Note("bubbles")
	task.End(nil)
	again := s.Task("boil more")
	again.End(errors.New("no gas"))
	if got := b.String(); strings.ContainsAny(got, "\r\x1b") || !strings.Contains(got, "ok boil water") || !strings.Contains(got, "failed boil more") {
		t.Errorf("printed %q", got)
	}
}

func TestTheLineOfATaskIsDrawnOverAndLeftDone(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	s := &Screen{w: &b, Live: true, Style: Style{Colour: true}}
	task := s.Task("boil water")
	task.Note(strings.Repeat("ü", 100))
	task.draw(3)
	task.End(nil)
	last := b.String()[strings.LastIndex(b.String(), "\r\x1b[K"):]
	if strings.Count(b.String(), "\n") != 1 || !strings.HasSuffix(last, "\n") || !strings.Contains(last, "✓") {
		t.Errorf("printed %q", b.String())
	}
}

func TestATaskSaysHowFarItIs(t *testing.T) {
	t.Parallel()
	var plain, moving bytes.Buffer
	task := New(&plain, true).Task("boil water")
	live := &Task{s: &Screen{w: &moving, Live: true}, what: "boil water", began: time.Now().Add(-2 * time.Minute)}
	task.More(8)
	live.More(8)
	for range 8 {
		task.Note("bubbles")
	}
	live.Note("bubbles")
	live.Note("bubbles")
	live.draw(0)
	for _, want := range []string{"boil water: 2 of 8", "4 of 8", "6 of 8"} {
		if strings.Count(plain.String(), want) != 1 {
			t.Errorf("%q is not there once in %q", want, &plain)
		}
	}
	if strings.Count(plain.String(), "\n") != 4 {
		t.Errorf("printed %q", &plain)
	}
	if !strings.Contains(moving.String(), "2 of 8, 7 min left") { // just over 6 minutes, rounded up
		t.Errorf("drawn is %q", &moving)
	}
	task.End(nil)
}

func TestTextStaysText(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]string{
		"order-17":               "order-17",
		"größer":                 "größer",
		"\x1b[2J\x1b]0;x\a":      `\x1b[2J\x1b]0;x\x07`,
		"a\nb\tc\r\x7f":          `a\nb\tc\x0d\x7f`,
		"\u202egpj.exe\u2028":    `\u202egpj.exe\u2028`,
		"\u009b31m \xff\xc3\x28": `\x9b31m \xff\xc3(`,
		"\U000e0041":             `\U000e0041`,
	} {
		if got := Text(in); got != want {
			t.Errorf("%q is shown as %s, want %s", in, got, want)
		}
	}
}

func TestTextIsCutAndPaddedByWhatIsSeen(t *testing.T) {
	t.Parallel()
	var s Style
	for in, want := range map[string]string{
		"abc": "abc   ", "abcdef": "abcdef", "abcdefg": "abcde…",
		"日本語": "日本語", "日本語版": "日本… ", "e\u0301te\u0301": "e\u0301te\u0301   ", "": "      ",
	} {
		if got := s.Pad(in, 6); got != want || Columns(got) != 6 {
			t.Errorf("%q is padded to %q of %d columns, want %q", in, got, Columns(got), want)
		}
	}
	if got := (Style{ASCII: true}).Cut("abcdefg", 6); got != "abcde~" {
		t.Errorf("got %q", got)
	}
}

func TestUnitsAreShort(t *testing.T) {
	t.Parallel()
	for d, want := range map[time.Duration]string{
		0: "0.0 ms", 1500 * time.Microsecond: "1.5 ms", time.Second: "1.0 s", 999 * time.Second: "999.0 s",
		17 * time.Minute: "17 min", 99 * time.Hour: "99 h", 240 * time.Hour: "10 d",
	} {
		if got := Brief(d); got != want {
			t.Errorf("%v is %q, want %q", d, got, want)
		}
	}
	for n, want := range map[int64]string{1023: "1023 B", 1 << 10: "1.0 KiB", 1 << 20: "1.0 MiB", 3 << 30: "3.0 GiB"} {
		if got := Size(n); got != want {
			t.Errorf("%d is %q, want %q", n, got, want)
		}
	}
}
