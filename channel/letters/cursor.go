package letters

import (
	"encoding/base64"
	"encoding/json"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// ErrCursor is returned for a string that is not a valid Letter.Cursor.
var ErrCursor = errors.New("this is not the cursor of a dead letter")

// cursor is the position of a record in a side log. The zero value is before the first record.
type cursor struct {
	log string
	at  backend.Position
}

// cursorText is the form of a cursor that clients get.
type cursorText struct {
	Log         string              `json:"l"`
	Incarnation backend.Incarnation `json:"i"`
	Partition   int32               `json:"p,omitempty"`
	Offset      uint64              `json:"o"`
}

func cursorOf(log string, rec *backend.Delivery) string {
	text, _ := json.Marshal(cursorText{log, rec.Incarnation, rec.Partition, rec.Offset}) // marshaling strings and numbers cannot fail
	return base64.RawURLEncoding.EncodeToString(text)
}

// parseCursor decodes the result of cursorOf. "" yields the zero cursor.
func parseCursor(text string) (cursor, error) {
	if text == "" {
		return cursor{}, nil
	}
	var c cursorText
	decoded, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || json.Unmarshal(decoded, &c) != nil || c.Log == "" {
		return cursor{}, ErrCursor
	}
	return cursor{c.Log, backend.Position{Incarnation: c.Incarnation, Partition: c.Partition, Offset: c.Offset}}, nil
}
