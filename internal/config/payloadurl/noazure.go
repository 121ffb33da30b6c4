//go:build !azure

package payloadurl

const hasAzure = false
