//go:build azure

package payloadurl

const hasAzure = true
