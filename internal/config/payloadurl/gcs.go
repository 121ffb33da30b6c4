//go:build gcs

package payloadurl

const hasGCS = true
