package workflow

import "slices"

// CanRewind reports whether Rewind would free files, and the run can get everything again from its input. That rules out a definition
// with events, late answers, inner flows or calls that must not be repeated.
func (r *Run) CanRewind() bool {
	p := r.program
	return len(r.state.Files) > len(r.inputFiles()) && r.state.Moved == 0 && len(p.Listens)+len(p.Emits)+len(p.Flows) == 0 && !p.root.unrepeatable &&
		!slices.ContainsFunc(p.Targets, func(to Place) bool { return r.FileStore.StoresEvents(to.Name) }) &&
		!slices.ContainsFunc(p.tasks, func(t *task) bool { return t.unrepeatable || t.answersWithin > 0 || r.callsUnrepeatableTarget(t) })
}

// Rewind returns a failed run to its start, where its only file is its input. Restore the saved run before you advance it again.
func (r *Run) Rewind() {
	s := &r.state
	s.Files = r.inputFiles()
	s.Tasks, s.Context, s.Root = 0, &value{data: map[string]any{}}, &frame{Raw: s.Root.Raw}
}

func (r *Run) inputFiles() (files []*File) {
	for id := range r.filesOf(r.state.Root.Raw.data, deepestReference) {
		files = append(files, r.file(id))
	}
	return files
}
