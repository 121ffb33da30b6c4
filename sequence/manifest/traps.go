package manifest

import (
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/engine/trap"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Traps returns the steps and annotations that can be used and are most likely mistakes, in the order of files and lines.
func (s *Set) Traps() (all Problems) {
	t, _, err := s.Table(TableOptions{UID: func(kind, namespace, name string) string { return kind + " " + namespace + "/" + name }})
	if err != nil {
		return nil // the Set cannot be run either, and that says why
	}
	v, err := flow.NewView(0, t, nil)
	if err != nil {
		return nil
	}
	for _, c := range t.Channels {
		for _, sub := range c.Subscriptions {
			for _, kind := range trap.InTable() {
				if p, known := s.stepsAt[sub.FullName()]; known && trap.Has(v.Step(sub.UID), kind) {
					p.Message = "warning: " + trap.Text(v.Step(sub.UID), kind)
					all = append(all, &p)
				}
			}
		}
	}
	return append(all, s.misplaced...).sorted(s.Files)
}

// placeStep notes where the step of a subscription is written.
func (d *document) placeStep(subscription string, v value) {
	d.load.set.stepsAt[d.meta.namespace+"/"+subscription] = Problem{File: d.file, Line: v.line, Field: v.path}
}

// warnOfMisplacedAnnotations notes our annotations that have no effect on a flow. Released builds run such files, so
// they are not refused.
func (d *document) warnOfMisplacedAnnotations() {
	var known []string
	switch d.kind {
	case "Sequence", "Parallel":
	case "Broker":
		known = []string{sequence.DeduplicateAnnotation, shortCircuitAnnotation}
	case "Trigger":
		known = []string{join.ByAnnotation, join.OnTimeoutAnnotation, join.TypesAnnotation, join.WithinAnnotation, orderingAnnotation}
	default:
		return
	}
	advice := "a flow's settings go into channelTemplate.spec, and a step's annotations on its Service"
	if known != nil {
		advice = "it takes " + strings.ReplaceAll(wordList(known, "and"), annotationPrefix, "")
	}
	for _, key := range slices.Sorted(maps.Keys(d.meta.annotationAt)) {
		if at := d.meta.annotationAt[key]; strings.HasPrefix(key, annotationPrefix) && !slices.Contains(known, key) {
			d.load.set.misplaced = append(d.load.set.misplaced, &Problem{
				File: d.file, Line: at.line, Field: at.path, Message: "warning: it has no effect on a " + d.kind + ": " + advice,
			})
		}
	}
}
