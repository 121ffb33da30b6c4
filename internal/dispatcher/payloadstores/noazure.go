//go:build !azure

package payloadstores

const hasAzure = false
