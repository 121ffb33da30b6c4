//go:build azure

package payloadstores

const hasAzure = true
