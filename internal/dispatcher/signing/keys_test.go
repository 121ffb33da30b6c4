package signing

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func key(letter string) []byte { return []byte(strings.Repeat(letter, MinBytes)) }

func TestKeysComeBackAsTheyWere(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	text := Format([]Key{{Bytes: key("a")}, {Bytes: key("b"), Role: Next}, {Bytes: key("c"), Role: Former, Until: at}, {Bytes: key("d"), Role: Leaked, Until: at}, {Bytes: key("a"), Role: Names}})
	keys, err := Parse(text)
	if err != nil || len(keys) != 5 || string(Format(keys)) != string(text) || !keys[3].Until.Equal(at) {
		t.Errorf("%d keys, %v", len(keys), err)
	}
}

func TestWhatIsNoKeyIsRefusedAndNotTold(t *testing.T) {
	good := strings.TrimSpace(string(Format([]Key{{Bytes: key("a")}})))
	for text, want := range map[string]string{
		"":                            "line 1: is empty",
		"c2VjcmV0":                    "line 1: want at least 32 bytes",
		"not/base64":                  "line 1: want at least 32 bytes",
		good + "\n" + good:            "line 2: want the key that signs in the first line",
		good + " next":                "line 1: want the key that signs in the first line",
		good + "\n" + good + " other": "line 2: want a key, and one of",
	} {
		_, err := Parse([]byte(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), good) || strings.Contains(err.Error(), "c2V") {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestKeysAreFollowedAndASingleOneWillDo(t *testing.T) {
	folder := t.TempDir()
	write := func(name string, keys ...Key) {
		if err := os.WriteFile(filepath.Join(folder, name), Format(keys), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("key", Key{Bytes: key("a")})
	file := filepath.Join(folder, "key")
	was, err := Read(file)
	if err != nil || len(was) != 1 {
		t.Fatal(was, err)
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var used []string
		go Follow(ctx, Read, file, was, func(keys []Key) error {
			used = append(used, string(keys[0].Bytes[:1]))
			return nil
		}, slog.New(slog.DiscardHandler))
		time.Sleep(time.Minute)
		write(File, Key{Bytes: key("b")}, Key{Bytes: key("a"), Role: Former, Until: time.Now()})
		time.Sleep(time.Minute)
		if err := os.WriteFile(filepath.Join(folder, File), []byte("broken"), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		write(File, Key{Bytes: key("c")})
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := strings.Join(used, ""); got != "bc" {
			t.Errorf("used were %q, want b and c, each once", got)
		}
	})
}
