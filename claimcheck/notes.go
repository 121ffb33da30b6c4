package claimcheck

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
)

// A note is a small object that any process with access to the store can look up by name. Notes are kept here and not in the message
// broker, because Kafka has no lookup by key.
//
//	note/<namespace>/<name>    version | name | expiry | text | key id | HMAC-SHA256
//	global-note/<name>         the same; the sweepers of older releases leave it alone
const (
	notes       = "note/"
	globalNotes = "global-note/"
	// noteVersion is a note's first byte. It differs from a claim header's first byte (formatVersion), because both are signed with the
	// same key and must not be mistaken for each other.
	noteVersion = 'n'

	// NoteTTL is the default lifetime of a note.
	NoteTTL = 24 * time.Hour
	// maxNote limits the bytes that are read from one note. It is large enough for a note to hold any record that a broker accepts.
	maxNote = 128 << 20
	// maxLastingNote is the size limit, in bytes, for notes that live longer than NoteTTL. A note's expiry is stored inside it, and Sweep
	// reads only notes up to this size. It deletes larger notes after NoteTTL.
	maxLastingNote = 16 << 10
)

// PutNote stores text under name for NoteTTL, replacing any note of that name. The name must satisfy ValidName and contain no
// slash. Notes count towards the quota of their namespace.
func (r *Checkroom) PutNote(ctx context.Context, namespace, name string, text []byte) error {
	return r.putNote(ctx, namespace, name, text, NoteTTL)
}

func (r *Checkroom) putNote(ctx context.Context, namespace, name string, text []byte, ttl time.Duration) error {
	object, err := noteObject(namespace, name)
	if err != nil {
		return err
	}
	size, err := r.writeNote(ctx, object, text, ttl)
	if err == nil {
		r.usage.add(namespace, size)
	}
	return err
}

func (r *Checkroom) writeNote(ctx context.Context, object string, text []byte, ttl time.Duration) (size int64, _ error) {
	note := r.signNote(object, text, ttl)
	storage, end := r.begin()
	defer end()
	if err := storage.stores[storage.current].Put(ctx, object, bytes.NewReader(note)); err != nil {
		r.notify.Failed(OpStore, err)
		return 0, fmt.Errorf("store note: %w", err)
	}
	return int64(len(note)), nil
}

func (r *Checkroom) signNote(object string, text []byte, ttl time.Duration) []byte {
	note := binary.AppendUvarint(appendText([]byte{noteVersion}, object), uint64(r.now().Add(ttl).Unix()))
	return r.keys.sign(forHeader, append(note, text...))
}

// Note returns the text of a note, trying the current store first and then the former stores. It returns ErrNotFound if the note
// is missing, has expired, or has an invalid signature.
func (r *Checkroom) Note(ctx context.Context, namespace, name string) ([]byte, error) {
	object, err := noteObject(namespace, name)
	if err != nil {
		return nil, err
	}
	if text, found := r.late.find(noteName{namespace, name}); found {
		return text, nil
	}
	return r.findNote(ctx, object)
}

// DeleteNote deletes a note from all stores. A missing note is not an error.
func (r *Checkroom) DeleteNote(ctx context.Context, namespace, name string) error {
	object, err := noteObject(namespace, name)
	if err != nil {
		return err
	}
	r.late.cancel(noteName{namespace, name})
	return r.deleteNote(ctx, object)
}

// PutGlobalNote is like PutNote, but the note has no namespace, so its name is enough to find it. No quota applies. Keep the text to a few
// KiB.
func (r *Checkroom) PutGlobalNote(ctx context.Context, name string, text []byte, ttl time.Duration) error {
	_, err := r.writeNote(ctx, globalNotes+name, text, ttl)
	return err
}

// GlobalNote is like Note, for a note stored by PutGlobalNote.
func (r *Checkroom) GlobalNote(ctx context.Context, name string) ([]byte, error) {
	return r.findNote(ctx, globalNotes+name)
}

// DeleteGlobalNote is like DeleteNote, for a note stored by PutGlobalNote.
func (r *Checkroom) DeleteGlobalNote(ctx context.Context, name string) error {
	return r.deleteNote(ctx, globalNotes+name)
}

func (r *Checkroom) deleteNote(ctx context.Context, object string) (err error) {
	for _, s := range r.storage.Load().stores {
		err = errors.Join(err, s.Delete(ctx, object))
	}
	return err
}

func (r *Checkroom) findNote(ctx context.Context, object string) ([]byte, error) {
	storage := r.storage.Load()
	text, err := r.readNote(ctx, storage.stores[storage.current], object)
	for id, former := range storage.stores {
		if id != storage.current && errors.Is(err, ErrNotFound) {
			text, err = r.readNote(ctx, former, object)
		}
	}
	return text, err
}

func (r *Checkroom) readNote(ctx context.Context, s Store, object string) ([]byte, error) {
	signed, err := readSigned(ctx, s, object)
	if err != nil {
		return nil, err
	}
	return r.verifyNote(object, signed)
}

func (r *Checkroom) verifyNote(object string, signed []byte) ([]byte, error) {
	note, ok := r.keys.verify(forHeader, signed)
	if !ok {
		return nil, ErrNotFound
	}
	return r.noteText(object, note)
}

func readSigned(ctx context.Context, s Store, object string) ([]byte, error) {
	from, err := s.Open(ctx, object, 0, -1)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	return io.ReadAll(io.LimitReader(from, maxNote))
}

// noteText strips the header from a stored note and returns the rest. A malformed or expired note gives ErrNotFound.
func (r *Checkroom) noteText(object string, note []byte) ([]byte, error) {
	if len(note) == 0 || note[0] != noteVersion {
		return nil, ErrNotFound
	}
	d := decoder{b: note[1:]}
	if name, expires := d.text(), d.time(); d.bad || name != object || r.now().After(expires) {
		return nil, ErrNotFound
	}
	return d.b, nil
}

func noteObject(namespace, name string) (string, error) {
	object := notes + namespace + "/" + name
	if !isLabel(namespace) || strings.Contains(name, "/") {
		return "", fmt.Errorf("%w: %.80q", ErrName, object)
	}
	return object, ValidName(object)
}

// namespaceOf returns the namespace of a payload or a note. It returns false for any other object.
func namespaceOf(object string) (string, bool) {
	if rest, ok := strings.CutPrefix(object, notes); ok {
		namespace, _, ok := strings.Cut(rest, "/")
		return namespace, ok
	}
	k, ok := parsePayload(object)
	return k.namespace, ok
}

// note deletes an object if it is a note that has expired.
func (w *sweep) note(ctx context.Context, o Object) error {
	if !strings.HasPrefix(o.Name, notes) && !strings.HasPrefix(o.Name, globalNotes) || !w.r.over(o.Modified.Add(NoteTTL)) {
		return nil
	}
	if o.Size <= maxLastingNote {
		// Check only the expiry, not the signature: a note whose signing key is missing must survive until the key is restored.
		signed, err := readSigned(ctx, w.s, o.Name)
		if err == nil {
			_, err = w.r.noteText(o.Name, signed)
		}
		if !errors.Is(err, ErrNotFound) {
			return err
		}
	}
	return w.s.Delete(ctx, o.Name)
}
