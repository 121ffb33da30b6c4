// Package version reports the build's version, for --version and for traces.
package version

import (
	"cmp"
	"runtime"
	"runtime/debug"
	"strings"
)

// The linker sets these when a release is built. Other builds use Go's build information.
var (
	release string
	commit  string
)

// Number returns the version alone, such as v0.1.0 for a release. For other builds it returns the module's version.
func Number() string {
	if release != "" {
		return release
	}
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Version != "" {
		return info.Main.Version
	}
	return "(devel)"
}

// String returns the version, the commit as far as it is known, and the compiler.
func String() string {
	parts := []string{"sidestep " + Number()}
	if c := cmp.Or(commit, vcsRevision()); c != "" {
		parts = append(parts, "commit "+c)
	}
	return strings.Join(append(parts, runtime.Version()+" "+runtime.GOOS+"/"+runtime.GOARCH), ", ")
}

// vcsRevision returns the commit recorded in Go's build information, or "".
func vcsRevision() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	settings := make(map[string]string)
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	if c := settings["vcs.revision"]; c != "" && settings["vcs.modified"] == "true" {
		return c + " with changes"
	}
	return settings["vcs.revision"]
}
