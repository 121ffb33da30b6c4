// Package regexps compiles and matches regular expressions within the limits of package meter.
package regexps
