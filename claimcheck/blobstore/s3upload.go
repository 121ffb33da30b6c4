package blobstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/internal/storeio"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// This file replaces the SDK's transfer manager, which reads 16 MiB before sending anything, then holds two more parts, and
// allocates all of this for every object: four concurrent uploads used 165 MiB. Here an upload holds one part, built from pooled
// chunks. All uploads of a store also share a few spare chunks for reading ahead.
//
//	src --> chunk chunk ...                      part n+1: read ahead while spare chunks are available
//	        chunk chunk chunk chunk ... --> S3   part n: being sent, and kept in memory for retries

// maxParts is how many parts an object may have (Amazon S3, "multipart upload limits").
const maxParts = 10_000

// spareChunks is how many chunks all uploads of a store may read ahead together: 2 MiB.
const spareChunks = 2 << 20 / storeio.CopySize

// contentType is the same for all objects; a payload's real type is in its claim.
const contentType = "application/octet-stream"

// uploader puts objects into a bucket.
type uploader struct {
	*uploads
	partSize int64
	spare    chan struct{} // semaphore: one element per spare chunk in use
}

func newUploader(u *uploads, partSize int64) *uploader {
	return &uploader{uploads: u, partSize: partSize, spare: make(chan struct{}, spareChunks)}
}

// put uploads src, in a single request if src is smaller than a part. It does not read src after returning.
func (u *uploader) put(ctx context.Context, name string, src io.Reader) error {
	up := &upload{uploader: u, ctx: ctx, key: u.folder + name, src: src}
	defer up.next.free()
	if err := up.read(); err != nil {
		return err
	}
	if up.ended {
		return up.whole()
	}
	if err := up.begin(); err != nil {
		return err
	}
	err := up.all()
	if err == nil {
		err = up.complete()
	}
	if err != nil {
		return errors.Join(err, up.abort())
	}
	return nil
}

// create puts a small object, or returns ErrExists if the name is taken (412) or another request is creating it (409).
func (u *uploads) create(ctx context.Context, name string, data []byte) error {
	_, err := u.client.PutObject(ctx, &s3.PutObjectInput{
		Bucket: &u.bucket, Key: aws.String(u.folder + name), ContentType: aws.String(contentType), Body: bytes.NewReader(data), IfNoneMatch: aws.String("*"),
	})
	var answer interface{ HTTPStatusCode() int }
	if !errors.As(err, &answer) {
		return err
	}
	switch status := answer.HTTPStatusCode(); {
	case status == http.StatusPreconditionFailed, status == http.StatusConflict:
		return claimcheck.ErrExists
	case status == http.StatusNotImplemented, hasCode("NotImplemented")(err):
		return fmt.Errorf("%w: %w", errors.ErrUnsupported, err)
	}
	return err
}

// upload is the state of one object's upload. Only one goroutine calls its methods; send starts another for each part.
type upload struct {
	*uploader
	ctx context.Context // the context of the Put call
	key string
	src io.Reader

	id    *string
	parts []types.CompletedPart
	next  part // the part being read from src
	ended bool // whether src is exhausted

	sent   chan sent // receives the result of the part in flight; nil if no part is in flight
	spared int       // number of spare chunks used by the part being read
}

type sent struct {
	part types.CompletedPart
	err  error
}

// all sends the parts in order, reading the next part while the previous part is in flight.
func (up *upload) all() error {
	for {
		if len(up.parts) == maxParts {
			return fmt.Errorf("more than %d parts of %d bytes", maxParts, up.partSize)
		}
		up.send()
		if up.ended {
			return up.wait()
		}
		err := up.read()
		if err := errors.Join(err, up.wait()); err != nil {
			return err
		}
		if up.next.size == 0 { // src ended exactly at a part boundary
			return nil
		}
	}
}

// read fills the next part. Only the last part may be short.
func (up *upload) read() error {
	for up.next.size < up.partSize {
		at := up.next.size % storeio.CopySize
		if at == 0 {
			c, err := up.chunk()
			if err != nil {
				return err
			}
			up.next.chunks = append(up.next.chunks, c)
		}
		last := up.next.chunks[len(up.next.chunks)-1]
		n, err := up.src.Read(last[at:min(storeio.CopySize, at+up.partSize-up.next.size)])
		up.next.size += int64(n)
		if err == io.EOF { // not errors.Is: a wrapped io.EOF is a failure
			up.ended = true
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// chunk returns a buffer for reading more of the object. Reading may run ahead while the previous part is being sent, within a memory
// limit shared by all uploads. At that limit, chunk waits for the previous part to finish.
func (up *upload) chunk() (*[storeio.CopySize]byte, error) {
	if up.sent != nil {
		select {
		case up.spare <- struct{}{}:
			up.spared++
		default:
			if err := up.wait(); err != nil {
				return nil, err
			}
		}
	}
	c, _ := storeio.Buffers.Get().(*[storeio.CopySize]byte)
	return c, nil
}

// send begins to send the next part.
func (up *upload) send() {
	p, number := up.next, aws.Int32(int32(len(up.parts)+1))
	up.next, up.sent = part{}, make(chan sent, 1)
	go func(to chan<- sent) {
		var s sent
		defer func() { to <- s }()
		defer panics.AsError(&s.err)
		out, err := up.client.UploadPart(up.ctx, &s3.UploadPartInput{
			Bucket: &up.bucket, Key: &up.key, UploadId: up.id, PartNumber: number, Body: p.body(),
		})
		p.free()
		if s.err = err; err == nil {
			s.part = types.CompletedPart{PartNumber: number, ETag: out.ETag}
		}
	}(up.sent)
}

// wait blocks until the part that is being uploaded, if any, is done.
func (up *upload) wait() error {
	if up.sent == nil {
		return nil
	}
	s := <-up.sent
	up.sent = nil
	// We borrowed from a shared memory allowance to read ahead during the upload. Give that back, so that other uploads can use it.
	for ; up.spared > 0; up.spared-- {
		<-up.spare
	}
	if s.err == nil {
		up.parts = append(up.parts, s.part)
	}
	return s.err
}

func (up *upload) whole() error {
	_, err := up.client.PutObject(up.ctx, &s3.PutObjectInput{
		Bucket: &up.bucket, Key: &up.key, ContentType: aws.String(contentType), Body: up.next.body(),
	})
	return err
}

func (up *upload) begin() error {
	out, err := up.client.CreateMultipartUpload(up.ctx, &s3.CreateMultipartUploadInput{
		Bucket: &up.bucket, Key: &up.key, ContentType: aws.String(contentType),
	})
	if err == nil {
		up.id = out.UploadId
	}
	return err
}

func (up *upload) complete() error {
	_, err := up.client.CompleteMultipartUpload(up.ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &up.bucket, Key: &up.key, UploadId: up.id,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: up.parts},
	})
	return err
}

// abortTime is the timeout for aborting an upload. If the abort fails, a later sweep removes the upload.
const abortTime = 10 * time.Second

// abort makes the server discard the uploaded parts, even if the upload's context has ended.
func (up *upload) abort() error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(up.ctx), abortTime)
	defer cancel()
	if err := up.forget(ctx, up.key, aws.ToString(up.id)); err != nil {
		return fmt.Errorf("abort upload: %w", err)
	}
	return nil
}

// part is one part of a multipart upload.
type part struct {
	chunks []*[storeio.CopySize]byte
	size   int64
}

// body returns a reader for the part. It is seekable, because the S3 client rewinds it for signing and retries.
func (p *part) body() io.ReadSeeker { return io.NewSectionReader(p, 0, p.size) }

func (p *part) ReadAt(to []byte, at int64) (int, error) {
	n := 0
	for n < len(to) && at < p.size {
		from := p.chunks[at/storeio.CopySize][at%storeio.CopySize:]
		k := copy(to[n:], from[:min(int64(len(from)), p.size-at)])
		n, at = n+k, at+int64(k)
	}
	if n < len(to) {
		return n, io.EOF
	}
	return n, nil
}

// free returns the chunks to the pool. This is safe once the S3 call has returned, even with an error.
func (p *part) free() {
	for _, c := range p.chunks {
		storeio.Buffers.Put(c)
	}
	*p = part{}
}
