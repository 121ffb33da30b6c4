package ring

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
)

// keyring is a test Signing ring that names its keys a, b, c in order of appearance.
type keyring struct {
	t      *testing.T
	secret corev1.Secret
	seen   []string
	oldest time.Time
	down   error
	Signing
}

func newKeyring(t *testing.T) *keyring {
	k := &keyring{t: t, Signing: Signing{Age: 100 * time.Hour, Overlap: time.Hour, Links: 5 * time.Hour, Known: true}}
	k.Oldest = func() (time.Time, error) { return k.oldest, k.down }
	return k
}

// at calls Turn at the given time and describes the keys. "a b:next" means that key a signs, and key b will sign next.
func (k *keyring) at(after time.Duration) string {
	k.t.Helper()
	before := string(k.secret.Data[SigningKeys])
	changed, err := k.Turn(&k.secret, start.Add(after))
	if err != nil {
		k.t.Fatal(err)
	}
	if text := string(k.secret.Data[SigningKeys]); text != before && !changed {
		k.t.Errorf("after %v it is changed, and does not say so", after)
	}
	keys, err := signing.Parse(k.secret.Data[SigningKeys])
	if err != nil {
		k.t.Fatal(err)
	}
	if one, err := signing.Parse(k.secret.Data[SigningKey]); err != nil || string(one[0].Bytes) != string(keys[0].Bytes) {
		k.t.Errorf("those who know of one key have another: %v", err)
	}
	var all []string
	for _, key := range keys {
		i := slices.Index(k.seen, string(key.Bytes))
		if i < 0 {
			i = len(k.seen)
			k.seen = append(k.seen, string(key.Bytes))
		}
		name := string(rune('a' + i))
		if key.Role != signing.Signs {
			name += ":" + string(key.Role)
		}
		all = append(all, name)
	}
	return strings.Join(all, " ")
}

func (k *keyring) want(after time.Duration, want string) {
	k.t.Helper()
	if got := k.at(after); got != want {
		k.t.Errorf("after %v: %s, want %s", after, got, want)
	}
}

func TestAFormerKeyIsKeptWhileThereAreRecordsThatItSigned(t *testing.T) {
	k := newKeyring(t)
	k.want(0, "a")
	k.want(99*time.Hour, "a")
	k.want(100*time.Hour, "a b:next")
	k.want(101*time.Hour-1, "a b:next")
	k.want(101*time.Hour, "b a:former")
	k.oldest = start.Add(50 * time.Hour)
	k.want(150*time.Hour, "b a:former")
	k.oldest = start.Add(101*time.Hour + time.Minute) // a lagging process may still have signed this record with key a
	k.want(151*time.Hour, "b a:former")
	k.oldest, k.down = time.Time{}, errors.New("a broker is away")
	k.want(152*time.Hour, "b a:former")
	k.down = nil
	k.want(153*time.Hour, "b")
}

func TestNoKeySignsThatSomebodyDoesNotKnow(t *testing.T) {
	k := newKeyring(t)
	one := signing.Format([]signing.Key{{Bytes: []byte(strings.Repeat("o", signing.MinBytes))}})
	k.secret.Data = map[string][]byte{SigningKey: []byte(strings.TrimSpace(string(one)))} // an older release's single key
	k.Known = false
	k.want(0, "a")
	if k.seen[0] != strings.Repeat("o", signing.MinBytes) {
		t.Error("the key was replaced")
	}
	k.want(1000*time.Hour, "a")
	k.Known = true
	k.want(1001*time.Hour, "a b:next")
	k.Known = false // simulate a rollback to an older release
	k.want(1010*time.Hour, "a b:next")
	k.Known = true
	k.want(1011*time.Hour, "b a:former")
}

func TestALeakedKeyIsReplacedAtOnceAndSignsNoLinks(t *testing.T) {
	k := newKeyring(t)
	k.want(0, "a")
	k.secret.Annotations[Leaked] = ""
	k.want(time.Minute, "a b:next")
	k.want(61*time.Minute, "b a:leaked")
	k.want(62*time.Minute, "b a:leaked")
	k.want(63*time.Minute+k.Links, "b a:leaked")
	k.want(3*time.Hour+k.Links, "b")
	// Emptying the Secret revokes all existing keys.
	k.secret.Data = nil
	k.want(20*time.Hour, "c")
}
