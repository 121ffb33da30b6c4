// Package values reads, writes and measures JSON data in gojq's representation.
package values
