package letters

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// Export writes the dead letters of a side log as CloudEvents in the JSON format, one on each line, and returns
// their number. They stay in the log.
func (st *Store) Export(ctx context.Context, name string, w io.Writer) (n int, err error) {
	for rec, err := range records.All(ctx, st.Backend, name, backend.Position{}) {
		if err == nil {
			err = st.writeLetter(ctx, name, &rec.Record, w)
		}
		if err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func (st *Store) writeLetter(ctx context.Context, name string, rec *backend.Record, w io.Writer) error {
	e, err := st.Codec.Decode(rec, backend.MainLog(name))
	if err != nil {
		return err
	}
	if e.Payload != nil {
		data, err := e.Payload.Open(ctx)
		if err == nil {
			defer data.Close()
			doc, _ := event.StructuredStream(e, data)
			_, err = io.Copy(w, doc)
			return errors.Join(err, newline(w))
		}
		if !errors.Is(err, event.ErrPayloadGone) {
			return err
		}
		st.Logger.Warn("a dead letter is written without its data, which is gone", "log", name, "event", e.ID, "source", e.Source, "error", err)
		e.Payload = nil
	}
	var line bytes.Buffer
	if err := json.Compact(&line, event.AppendStructured(nil, e)); err != nil { // compact to one line: JSON data may have line breaks
		return err
	}
	_, err = w.Write(line.Bytes())
	return errors.Join(err, newline(w))
}

func newline(w io.Writer) error {
	_, err := w.Write([]byte{'\n'})
	return err
}
