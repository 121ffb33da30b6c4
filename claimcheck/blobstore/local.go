package blobstore

import (
	"gocloud.dev/blob"
	"gocloud.dev/blob/memblob"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/filestore"
)

// File calls filestore.Open. Call that directly to avoid linking the S3 client.
func File(dir string) (claimcheck.Store, error) { return filestore.Open(dir) }

// SyncedFile calls filestore.OpenSynced.
func SyncedFile(dir string) (claimcheck.Store, error) { return filestore.OpenSynced(dir) }

// Memory returns an unbounded in-memory store, for tests.
func Memory() claimcheck.Store {
	return &store{bucket: memblob.OpenBucket(nil), options: plain()}
}

func plain() blob.WriterOptions {
	return blob.WriterOptions{DisableContentTypeDetection: true}
}
