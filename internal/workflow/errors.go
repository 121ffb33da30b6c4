package workflow

import (
	"regexp"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
)

var (
	readsType   = regexp.MustCompile(`\.type\b|"type"\s*\]`)
	otherDomain = regexp.MustCompile(`serverlessworkflow\\*\.io`)
)

// OtherErrorDomain is the warning to show for each entry of Program.ErrorComparisons.
const OtherErrorDomain = "compares a type with one under serverlessworkflow.io, but the errors that Sidestep raises are under " + faults.StandardTypes +
	`: use errors.with.type, which takes both, or a test such as endswith("/timeout")`

// checkErrorDomain warns about an expression that expects error types under serverlessworkflow.io only. Sidestep's standard error types
// use another domain (see faults.StandardTypes).
func (c *compiler) checkErrorDomain(n node, text string) {
	if otherDomain.MatchString(text) && readsType.MatchString(text) && !strings.Contains(text, "open-workflow-specification") &&
		!slices.Contains(c.program.ErrorComparisons, n.place("")) { // warn only once, even if the expression is reused
		c.Spend(meter.Cost{Bytes: 128 + len(n.field)})
		c.program.ErrorComparisons = append(c.program.ErrorComparisons, n.place(""))
	}
}
