package manifest

import (
	"bytes"
	"regexp"
	"strings"
)

// A file that is a template has many problems, none of which names the cause. Valid files can have the same characters, for example in a
// container's arguments. A file therefore counts as a template only if a placeholder explains one of its problems.

var (
	braces = regexp.MustCompile(`^[^#]*(\{\{.*\}\}|\{%.*%\})`)
	// unquotedBraces break the YAML syntax, and the parser often blames another line.
	unquotedBraces = regexp.MustCompile(`^[\s-]*([\w./-]+:\s+)?\{[{%]`)
	variable       = regexp.MustCompile(`^[^#]*(\$\{\w+(:?[-=][^}]*)?\}|\$\([A-Z_]+\)|[\s"'/.-]\$[A-Z][A-Z_]+)`)
	yttDirective   = regexp.MustCompile(`(^|\s)#@ (load\(|data\.values|(if|for|def) )`)
	workflowKey    = regexp.MustCompile(`\bdsl["']?:`)
)

// nameTemplates replaces the problems of each file that is a template with one problem that says so.
func (l *loading) nameTemplates() {
	byFile := make(map[string]Problems)
	for _, p := range l.problems {
		byFile[p.File] = append(byFile[p.File], p)
	}
	var all Problems
	for _, p := range l.problems {
		own := byFile[p.File]
		if p != own[0] {
			continue
		}
		if line, tool := placeholder(l.texts[p.File], own); line > 0 {
			own = Problems{{File: p.File, Line: line, Message: "is a template: render it, for example with " + tool + ", and give the result with -f -"}}
		}
		all = append(all, own...)
	}
	l.problems = all
}

// placeholder returns the first line with a placeholder that explains one of the problems, and a tool that fills it in. It returns 0 if
// there is no such line.
func placeholder(text []byte, problems Problems) (line int, tool string) {
	blamed, syntax := make(map[int]bool), false
	for _, p := range problems {
		blamed[p.Line] = true
		syntax = syntax || p.Field == "" && strings.HasPrefix(p.Message, "is not YAML")
	}
	expressions := workflowKey.Match(text) // a workflow's expressions have dollars and braces of their own
	for s := range bytes.Lines(text) {
		line++
		suspect := blamed[line] && !expressions
		switch {
		case suspect && braces.Match(s), (syntax || blamed[line]) && unquotedBraces.Match(s):
			return line, `"helm template"`
		case suspect && variable.Match(s):
			return line, "envsubst"
		case yttDirective.Match(s):
			return line, "ytt"
		}
	}
	return 0, ""
}
