package workflow

import (
	"regexp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// slip records a warning that the field n is valid but probably a mistake. It does nothing if the warning is "".
func (n node) slip(warning string) {
	if p, at := n.c.program, n.place(faults.Shorten(warning)); warning != "" && len(p.Slips) < faults.MaxProblems && !slices.Contains(p.Slips, at) {
		p.Slips = append(p.Slips, at)
	}
}

var (
	// bareExpression matches a jq path or variable, alone or in front of an operator.
	bareExpression = regexp.MustCompile(`^(\.[a-zA-Z_]\w*|\$[a-zA-Z]\w*)(\.[a-zA-Z_]\w*|\[[^\]]*\])*( *[|+*].*| [-/=<>!].*)?$`)
	fileExtension  = regexp.MustCompile(`(?i)^\.(csv|docx?|gif|gz|jpe?g|json|mp[34]|pdf|png|svg|tar\.gz|txt|xlsx?|xml|ya?ml)$`)
)

// checkBraces warns about a string literal that looks like a jq expression without its ${ }.
func (c *compiler) checkBraces(n node, text string) {
	const longest = 200
	if c.lines == nil || len(text) > longest {
		return
	}
	m := bareExpression.FindStringSubmatch(text)
	switch {
	case text == "." && strings.HasSuffix(n.field, ".with.body"):
	case m == nil, fileExtension.MatchString(text):
		return
	case text[0] == '$' && m[1] != envVariable && !slices.Contains(standardVariables, m[1]) && !slices.Contains(c.variables, m[1]):
		return
	case c.inCredentials: // the text may be a password
		text = "..."
	}
	n.slip("is a text, and no expression: write '${ " + text + " }', or for that very text put it in double quotes within ${ }")
}
