package adopt

import (
	"context"
	"strings"

	"github.com/sidestep-dev/sidestep/sequence"
)

// advise ends the notes with the senders, and with what to do next. Indented lines are never wrapped.
func (m *move) advise(ctx context.Context) {
	kubectl := "kubectl"
	if m.Namespace != "" {
		kubectl += " -n " + m.Namespace
	}
	if m.live && m.old.managed() {
		m.note("%s seems to be managed by Helm, Git or an operator, which would undo the move. Run this command on its files, with -f.", m.old.id())
	}
	if found := m.senders(ctx); found != nil {
		m.note("These objects name the old flow; senders that have its URL from elsewhere cannot be seen:\n  %s", strings.Join(found, "\n  "))
	} else {
		m.note("No object was found that names the old flow; senders that have its URL from elsewhere cannot be seen.")
	}
	var added []string
	for _, o := range m.plan.Objects {
		if m.added(o) && sameNamespace(object(o).namespace(), m.Namespace) {
			added = append(added, object(o).id())
		}
	}
	wait := kubectl + " wait --for=condition=Ready --timeout=5m " + strings.Join(added, " ")
	switch {
	case m.waiting != "" && m.live:
		m.note("%s\nNext: apply the output, wait until the copy is ready, and run this command again.\n  %s", m.waiting, wait)
		return
	case m.waiting != "":
		m.note("Next: add the output to the files, deploy it, wait until the copy is ready, and run this command again on all the files.\n  %s", wait)
		return
	case !m.live:
		m.note("The output replaces the objects of the same names in the files. Go on only once the copy is ready:\n  %s", wait)
	}
	if m.old.kind() == sequence.SequenceKind {
		m.note("With this output applied, %s forwards its events to %s. Its address goes on working.", m.old.id(), m.copy.id())
	}
	address := ""
	if url := m.copy.text("status", "address", "url"); url != "" {
		address = "\n  " + url
	}
	m.note("Next: point each sender at %s.%s", m.copy.id(), address)
	idle := "its metrics show no more events, and no lag is left (docs/start/moving.md says where to look)"
	if onSidestep(m.old) {
		idle = `"sidestep flows" shows neither rate, lag nor dead letters for it`
	}
	m.note("The old flow can go when no sender is left, and %s:\n  %s delete %s", idle, kubectl, strings.Join(append([]string{m.old.id()}, m.obsolete...), " "))
}
