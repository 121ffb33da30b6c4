package natsstore

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// partialPrefix marks the names that List invents for chunks that belong to no object. No valid object name starts with it.
const partialPrefix = "#"

// entry returns the subject of an object's entry, the metadata message that is written after its chunks.
func (s *store) entry(name string) string {
	return "$O." + s.bucket + ".M." + base64.URLEncoding.EncodeToString([]byte(name))
}

func (s *store) list(ctx context.Context, prefix string, yield func(claimcheck.Object, error) bool) error {
	if err := s.reachable(); err != nil {
		return err
	}
	// Chunks without an object are reported as unfinished uploads. List the chunks first: otherwise an upload that completes between the
	// two listings would look unfinished.
	orphans, err := s.subjects(ctx, prefix)
	if err != nil {
		return err
	}
	if err := s.entries(ctx, func(info *jetstream.ObjectInfo) error {
		delete(orphans, s.chunks(info.NUID))
		o := claimcheck.Object{Name: info.Name, Size: int64(info.Size), Modified: info.ModTime}
		if strings.HasPrefix(info.Name, prefix) && !yield(o, nil) {
			return errStop
		}
		return nil
	}); err != nil {
		return err
	}
	if err := s.partials(ctx, orphans, yield); err != nil || !claimcheck.ListsOnceNotes(prefix) {
		return err
	}
	return s.listMessages(ctx, prefix, yield)
}

// subjects returns the subjects of all chunks, so that list can find the leftovers of unfinished uploads. Leftovers have no object name
// that a prefix could match, so it returns nil if a prefix is given.
func (s *store) subjects(ctx context.Context, prefix string) (map[string]uint64, error) {
	if prefix != "" {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	info, err := s.stream.Info(ctx, jetstream.WithSubjectFilter(s.chunks("*")))
	if err != nil {
		return nil, fault(err)
	}
	return info.State.Subjects, nil
}

func (s *store) entries(ctx context.Context, each func(*jetstream.ObjectInfo) error) error {
	all := scan{s: s, subjects: "$O." + s.bucket + ".M.>", show: func(m *message) error {
		var info jetstream.ObjectInfo
		if json.Unmarshal(m.Data, &info) != nil || info.Deleted {
			return nil
		}
		info.ModTime = m.Time
		return each(&info)
	}}
	return all.run(ctx)
}

func (s *store) partials(ctx context.Context, orphans map[string]uint64, yield func(claimcheck.Object, error) bool) error {
	for subject := range orphans {
		last, err := s.get(ctx, query{Last: subject})
		if errors.Is(err, claimcheck.ErrNotFound) {
			continue // the chunks were deleted after they were listed
		}
		if err != nil {
			return err
		}
		o := claimcheck.Object{
			Name:     partialPrefix + strings.TrimPrefix(subject, s.chunks("")),
			Modified: last.Time, Partial: true,
		}
		if !yield(o, nil) {
			return errStop
		}
	}
	return nil
}
