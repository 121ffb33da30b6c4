package runfiles

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Store manages the files of one workflow's runs. It is safe for concurrent use.
type Store struct {
	Claims  *payload.Claims // nil if there is no payload store
	Channel *flow.Channel
	Memory  Memory // needed only to create files
	// WaitsForQuota is set when storing a new run's input, since such a run can wait for space and retry. Put then fails with
	// event.ErrPayloadFull if the namespace is far over its quota: see inputQuotas.
	WaitsForQuota bool
}

// Memory accounts for buffer memory. *engine.MemoryHolder implements it.
type Memory interface {
	Grow(ctx context.Context, n int64) error
	Grown(n int64)
}

// Usable returns a *workflow.Error unless there is a payload store.
func (s Store) Usable() error {
	if s.Claims == nil {
		return workflow.ConfigurationError("%s needs a payload store: set claim-check.store", workflow.KeepKey)
	}
	return nil
}

// filesBeyondQuota is how many files a run may create even if its namespace is over quota. Runs free their files only when they end, so
// blocking them would keep the namespace full forever. The number is small, so that a loop cannot fill the store.
const filesBeyondQuota = 16

// A namespace may use up to inputQuotas times its quota when a run's input is stored as a file. Otherwise a backlog of compressed inputs
// could fill the quota, and leave no space to decompress any of them.
const inputQuotas = 2

// Admit returns a *workflow.Error if a run that has the given number of files may not create another.
func (s Store) Admit(files int) error {
	if files >= filesBeyondQuota {
		if err := s.Claims.Admit(s.Channel.Namespace, -1); err != nil {
			return workflow.LimitError("the run has %d references, and there is no room for more: %v", files, err)
		}
	}
	return s.Usable()
}

// Data is the content of a new file.
type Data struct {
	io.Reader
	// Length is negative if it is not known.
	Length                int64
	ContentType, Encoding string
	// Partial is set if the data is only a byte range (HTTP 206), which cannot be decompressed.
	Partial bool
}

// Put stores d as a file, decompressing it if it is gzipped. Any other compression yields a *workflow.Error, because files have
// no encoding. Put returns a nil file if d has neither data nor a content type.
func (s Store) Put(ctx context.Context, d Data) (*workflow.File, error) {
	const gzipMagic = "\x1f\x8b"
	from := bufio.NewReader(d)
	head, err := from.Peek(len(gzipMagic))
	// Check the magic bytes too, because a proxy may have decompressed the data but kept the Content-Encoding header.
	inflates := gunzip.Is(d.Encoding) && string(head) == gzipMagic
	switch d.Reader = from; {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, err
	case len(head) == 0 && d.ContentType == "":
		return nil, nil
	case len(head) > 0 && (workflow.IsOtherCompression(d.Encoding) || d.Partial && gunzip.Is(d.Encoding)):
		return nil, workflow.EncodingError(d.Encoding)
	case inflates:
		if d.Reader, err = gzip.NewReader(from); err != nil {
			return nil, err
		}
		d.Length = -1
	}
	buffers := s.Claims.Memory(d.Length)
	if err := s.Memory.Grow(ctx, buffers); err != nil {
		return nil, err
	}
	defer s.Memory.Grown(-buffers)
	src := source{Reader: d.Reader}
	rest := io.NopCloser(&src)
	if s.WaitsForQuota {
		rest = s.Claims.Room().Meter(s.Channel.Namespace, &src, inputQuotas)
	} else if inflates {
		rest = s.Claims.Room().Meter(s.Channel.Namespace, &src, 0)
	}
	defer rest.Close()
	p, err := s.Claims.Store(ctx, event.Incoming{Owner: s.Channel.LogName(), ContentType: d.ContentType, Rest: rest, Length: d.Length})
	if errors.Is(err, event.ErrPayloadTooLarge) {
		if quota, is := errors.AsType[*claimcheck.QuotaError](err); is {
			return nil, workflow.LimitError("the data is larger than the %d bytes that its namespace may store: raise quotas.payloads", quota.Quota)
		}
		return nil, workflow.LimitError("the data is larger than %d bytes: raise claim-check.maxEventBytes", s.Claims.Limit())
	} else if src.err != nil && errors.Is(err, src.err) {
		return nil, fmt.Errorf("the data is cut off or damaged after %d bytes: %w", src.n, src.err)
	} else if err != nil {
		return nil, err
	}
	return s.fileOf(p, d.ContentType)
}

// source wraps a reader and records its error, so that read failures can be distinguished from store failures.
type source struct {
	io.Reader
	n   int64
	err error
}

func (s *source) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if s.n += int64(n); err != io.EOF { // not errors.Is: a wrapped io.EOF is a failure
		s.err = err
	}
	return n, err
}

// Take returns an event's data as a file. Data that is already in the payload store is not copied, so the caller must prevent its
// deletion when the event's record is acked.
func (s Store) Take(ctx context.Context, e *event.Event) (*workflow.File, error) {
	compressed := gunzip.Is(e.ContentEncoding()) || workflow.IsOtherCompression(e.ContentEncoding())
	if claim, _, stored := payload.ClaimOf(e.Payload); stored && claim.Namespace() == s.Channel.Namespace && !compressed {
		return s.fileOf(e.Payload, e.DataContentType)
	}
	return s.put(ctx, e)
}

// Copy is like Take, but copies the data, for an event whose payload may be deleted at any time.
func (s Store) Copy(ctx context.Context, e *event.Event) (*workflow.File, error) {
	if _, shared, _ := payload.ClaimOf(e.Payload); shared { // no copy needed: only the sweeper deletes shared payloads
		return s.Take(ctx, e)
	}
	return s.put(ctx, e)
}

func (s Store) put(ctx context.Context, e *event.Event) (*workflow.File, error) {
	if err := s.Usable(); err != nil {
		return nil, err
	}
	if n := len(e.Data); s.WaitsForQuota && n > 4 && gunzip.Is(e.ContentEncoding()) {
		// Gzip data ends with its decompressed size. Check the quota with that, to avoid decompressing in vain on each retry.
		size := int64(binary.LittleEndian.Uint32(e.Data[n-4:]))
		err := s.Claims.Admit(s.Channel.Namespace, size)
		if full, is := errors.AsType[*claimcheck.QuotaError](err); is && size <= full.Quota && (full.Used+size)/inputQuotas > full.Quota {
			return nil, err
		}
	}
	d := Data{Reader: bytes.NewReader(e.Data), Length: e.Size(), ContentType: e.DataContentType, Encoding: e.ContentEncoding()}
	if e.Payload != nil {
		from, err := e.Payload.Open(ctx)
		if err != nil {
			return nil, err
		}
		defer from.Close()
		d.Reader = from
	}
	return s.Put(ctx, d)
}

func (s Store) fileOf(p event.Payload, contentType string) (*workflow.File, error) {
	claim, shared, _ := payload.ClaimOf(p)
	if len(contentType) <= claimcheck.MaxContentType {
		claim.ContentType = contentType
	}
	f := &workflow.File{Size: claim.Size, ContentType: claim.ContentType, SHA256: hex.EncodeToString(claim.SHA256[:]), Shared: shared}
	return f, s.setClaim(f, claim)
}

// setClaim stores in f a signed reference to its data, and the channel that owns the data. The owner must be stored because a run can move
// to another channel, as it does when its workflow is removed.
func (s Store) setClaim(f *workflow.File, claim claimcheck.Claim) error {
	header, err := s.Claims.Room().Header(claim)
	if err == nil {
		f.Claim = claim.Owner + " " + header
	}
	return err
}

func (s Store) claimOf(f *workflow.File) (claimcheck.Claim, error) {
	if err := s.Usable(); err != nil {
		return claimcheck.Claim{}, err
	}
	owner, header, _ := strings.Cut(f.Claim, " ")
	claim, err := s.Claims.Room().ParseHeader(header, owner)
	if err != nil || claim.Namespace() != s.Channel.Namespace {
		return claim, Lost(cmp.Or(err, claimcheck.ErrOwner))
	}
	return claim, nil
}

// Lost is the error of a task whose file cannot be read any more.
func Lost(why error) *workflow.Error {
	return &workflow.Error{Type: workflow.ErrorType("runtime"), Status: 500, Title: "Data lost", Detail: fmt.Sprintf("%.400v", why)}
}

// Payload returns the data of a file. If lent is true, the run keeps owning the data, and an event that carries it never deletes it.
func (s Store) Payload(f *workflow.File, lent bool) (event.Payload, error) {
	claim, err := s.claimOf(f)
	if err != nil {
		return nil, err
	}
	return s.Claims.Claimed(claim, lent), nil
}

// Is reports whether f and p refer to the same stored object. f may be nil.
func (s Store) Is(f *workflow.File, p event.Payload) bool {
	if f == nil {
		return false
	}
	claim, err := s.claimOf(f)
	return err == nil && claim.Object == payload.Object(p)
}

// SignedURL returns a download URL for f, and its expiry. An empty base means our own address. For a URL that outlives the run, the file
// must be kept with KeepLinked.
func (s Store) SignedURL(base string, f *workflow.File, from time.Time, life time.Duration) (url string, until time.Time, _ error) {
	claim, err := s.claimOf(f)
	switch {
	case err != nil:
		return "", until, err
	case cmp.Or(base, s.Claims.LinkBase()) == "":
		return "", until, errors.New("this program serves no links to payloads")
	}
	until = from.Add(cmp.Or(life, s.Claims.LinkTTL()))
	return cmp.Or(base, s.Claims.LinkBase()) + s.Claims.Room().SignLink(claim, until), until, nil
}
