package webhook

import (
	"encoding/json"
	"iter"
	"regexp"
	"strings"
)

// Webhook headers reach a run through an allowlist. A blocklist alone is not enough, because a gateway may add credentials under any name.
var (
	describing = regexp.MustCompile(`^(x-github-.*|x-slack-.*|stripe-.*|webhook-.*|svix-.*|.*-(event|event-type|topic)|content-type|user-agent|x-request-id)$`)
	credential = regexp.MustCompile(`signature|secret|token|auth|key|password`)
)

// maxHeaders limits the bytes of the headers that a run sees, which are stored with it.
const maxHeaders = 2 << 10

// Headers returns the headers that a run may see, as a JSON object with names in lower case.
func Headers(all iter.Seq2[string, string]) string {
	shown, room := map[string]string{}, maxHeaders
	for name, value := range all {
		if name = strings.ToLower(name); !describing.MatchString(name) || credential.MatchString(name) {
			continue
		}
		if pair, _ := json.Marshal([]string{name, value}); len(pair) <= room {
			shown[name], room = value, room-len(pair)
		}
	}
	text, _ := json.Marshal(shown) // strings always encode
	return string(text)
}
