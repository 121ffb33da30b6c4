package sidecar

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// dataref is the attribute of CloudEvents' Dataref extension.
const dataref = "dataref"

// link returns the URL from which a step can read the file: base plus the file's name, or a file:// URL if base is "".
func (f *file) link(base string) string {
	if base != "" {
		return base + f.name
	}
	return (&url.URL{Scheme: "file", Path: filepath.Join(f.spool.dir, f.name)}).String()
}

// byReference prepares e for a step that wants large data as a URL. If the data is in a file, a copy of e gets the file's URL as its
// dataref attribute, and no data. The results are the event to send, the URL ("" if e is sent unchanged), and the request's extra headers.
func byReference(e *event.Event, extra []event.Attribute, base string) (*event.Event, string, []event.Attribute) {
	f, ok := e.Payload.(*file)
	if !ok || e.Get(dataref) != "" { // never replace a dataref that the client set
		return e, "", extra
	}
	link := f.link(base)
	referring := e.With(event.Attribute{Name: dataref, Value: link})
	referring.Payload = nil
	claim := event.Attribute{Name: wire.ClaimHeader, Value: fmt.Sprintf("size=%d", f.size)}
	return referring, link, append(append([]event.Attribute(nil), extra...), claim)
}

// resolve handles a step that answers with a file. The step writes the file to the shared folder (Config.Claims), and puts its URL in the
// reply's dataref attribute. That URL is useless outside this pod, so resolve removes it and makes the file the reply's data. The chain
// then owns the file.
//
// Errors wrap ErrReply if the step is at fault, and ErrPayloadFull otherwise.
func (s *spool) resolve(owner string, reply, sent *event.Event, link string) (*event.Event, error) {
	ref := reply.Get(dataref)
	if s.root == nil || ref == "" || ref == sent.Get(dataref) { // keep a dataref that the client set and the step only copied
		return reply, nil
	}
	name, ours := s.within(ref)
	switch {
	case !ours && ref != link:
		return reply, nil
	case reply.Size() > 0: // the step sent its own data and merely copied the dataref
		return without(reply, reply.Payload, reply.Data), nil
	case ref == link: // the step passed the payload on unchanged
		return reply.Without(dataref).PassingOn(sent), nil
	}
	if err := s.check(name); err != nil {
		return nil, fmt.Errorf("%w: dataref %.128q: %w", egress.ErrReply, ref, err)
	}
	f, data, err := s.adopt(owner, name)
	if err != nil {
		if !errors.Is(err, event.ErrPayloadFull) {
			err = fmt.Errorf("%w: dataref %.128q: %w", egress.ErrReply, ref, err)
		}
		return nil, err
	}
	if f == nil {
		return without(reply, nil, data), nil
	}
	return without(reply, f, nil), nil
}

// without returns a copy of e without the dataref attribute, and with the given payload or data.
func without(e *event.Event, p event.Payload, data []byte) *event.Event {
	c := *e
	c.Payload, c.Data, c.Attributes = p, data, nil
	for _, a := range e.Attributes {
		if a.Name != dataref {
			c.Attributes = append(c.Attributes, a)
		}
	}
	return &c
}

// within converts a file URL to a path relative to s.dir. It returns false if the URL points elsewhere. It does not access the disk.
func (s *spool) within(ref string) (name string, ours bool) {
	u, err := url.Parse(ref)
	if err != nil || !strings.EqualFold(u.Scheme, "file") || (u.Host != "" && u.Host != "localhost") {
		return "", false
	}
	return strings.CutPrefix(u.Path, strings.TrimSuffix(s.dir, "/")+"/")
}

var (
	errPath    = errors.New("want the plain path of a file beneath the folder for claims")
	errRegular = errors.New("not a regular file")
	errOurs    = errors.New("it belongs to another chain")
)

// check rejects paths that contain "." or "..", pass through a symbolic link, or name the sidecar's own files. The steps can
// change the folder after this check, so the file is later opened through s.root and checked again.
func (s *spool) check(name string) error {
	if !filepath.IsLocal(name) || path.Clean(name) != name || name == "." {
		return errPath
	}
	if strings.HasPrefix(name, spoolPrefix) || name == lockName {
		return errOurs
	}
	for i := range len(name) {
		if name[i] != '/' {
			continue
		}
		info, err := s.root.Lstat(name[:i])
		if err != nil {
			return withoutPath(err)
		}
		if !info.IsDir() {
			return fmt.Errorf("%s is no folder: %w", name[:i], errPath)
		}
	}
	return nil
}

// adopt takes over a file that a step wrote, and renames it so that no other answer can refer to it. A small file is deleted
// instead, and its data returned.
func (s *spool) adopt(owner, name string) (*file, []byte, error) {
	before, err := s.root.Lstat(name)
	if err != nil {
		return nil, nil, withoutPath(err)
	}
	if !before.Mode().IsRegular() {
		return nil, nil, errRegular
	}
	f := &file{spool: s, name: fmt.Sprintf("%s%d", s.name, s.next.Add(1))}
	if err := s.root.Rename(name, f.name); err != nil {
		return nil, nil, withoutPath(err)
	}
	s.keep(owner, f)
	data, err := s.take(f)
	if err != nil || f.size <= int64(s.inline) {
		s.remove(owner, f)
		return nil, data, err
	}
	return f, nil, nil
}

// take checks the type and size of a file that a step wrote as its answer. If the file is small, it returns the contents. Otherwise it
// returns nil, and counts the file against the folder's size limit.
func (s *spool) take(f *file) (data []byte, err error) {
	info, err := s.root.Lstat(f.name)
	if err != nil {
		return nil, withoutPath(err)
	}
	if !info.Mode().IsRegular() {
		return nil, errRegular
	}
	// O_NONBLOCK keeps the open from hanging if the file has just been replaced with a pipe.
	r, err := s.root.OpenFile(f.name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, withoutPath(err)
	}
	defer r.Close()
	opened, err := r.Stat()
	if err != nil {
		return nil, withoutPath(err)
	}
	if !os.SameFile(info, opened) || !opened.Mode().IsRegular() {
		return nil, errRegular
	}
	f.size = opened.Size()
	if f.size > s.maxBytes {
		return nil, fmt.Errorf("%w: a file of %d bytes, at most %d are taken", event.ErrPayloadFull, f.size, s.maxBytes)
	}
	if f.size > int64(s.inline) {
		return nil, s.reserve(f, f.size)
	}
	if f.size == 0 {
		return nil, nil
	}
	data = make([]byte, f.size)
	if _, err := io.ReadFull(r, data); err != nil {
		return nil, withoutPath(err)
	}
	return data, nil
}

// withoutPath strips the file name from an error. The sidecar renames files, so the name would mean nothing to the step's author.
func withoutPath(err error) error {
	var p *fs.PathError
	if errors.As(err, &p) {
		return p.Err
	}
	var l *os.LinkError
	if errors.As(err, &l) {
		return l.Err
	}
	return err
}
