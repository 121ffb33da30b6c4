// Package blobstore keeps payloads in the stores of gocloud.dev/blob: memory, S3 and compatible
// servers, and, with the build tags "gcs" and "azure", Google Cloud Storage and Azure Blob Storage.
//
//	claimcheck.Store -- Put, Open, Delete, List --> store --> blob.Bucket --> memory | S3 | GCS | Azure
//	                                                  |
//	                                                  '--> S3 client, to upload in parts and to list unfinished uploads
//
// Each part being uploaded to S3 has a goroutine, which ends before Put returns. The S3 client has two goroutines per connection,
// which end on Close.
//
// # Decisions
//
// This package implements S3 uploads itself, with one reused 5 MiB part per upload. The SDK's transfer manager used 165 MiB for
// four concurrent uploads, and 82 MiB with its lowest limits.
package blobstore
