// Package openapi reads OpenAPI documents, and builds the request for an operation.
package openapi
