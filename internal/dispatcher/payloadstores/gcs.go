//go:build gcs

package payloadstores

const hasGCS = true
