package manifest

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/internal/trap"
	"github.com/sidestep-dev/sidestep/sequence"
)

// view returns the indexed table of s, with made-up UIDs, or nil after an error.
func (s *Set) view() *flow.View {
	t, _, err := s.Table(TableOptions{UID: func(kind, namespace, name string) string { return kind + " " + namespace + "/" + name }})
	if err != nil {
		return nil // running the Set will report the same error
	}
	v, err := flow.NewView(0, t, nil)
	if err != nil {
		return nil
	}
	return v
}

// Traps returns warnings about steps and annotations that are valid but probably mistakes, sorted by file and line.
func (s *Set) Traps() (all Problems) {
	v := s.view()
	if v == nil {
		return nil
	}
	for _, c := range v.Table().Channels {
		for _, sub := range c.Subscriptions {
			if p, known := s.stepsAt[sub.FullName()]; known && trap.HasInnerUnordered(v, v.Step(sub.UID)) {
				p.Message = "warning: " + trap.InnerUnorderedText
				all = append(all, &p)
			}
			for _, kind := range trap.InTable() {
				if p, known := s.stepsAt[sub.FullName()]; known && trap.Has(v.Step(sub.UID), kind) {
					p.Message = "warning: " + trap.Text(v.Step(sub.UID), kind)
					all = append(all, &p)
				}
			}
		}
	}
	return slices.Concat(all, s.misplaced, s.unaddressed, s.missedAnnotations(), s.missedRepeats(), s.unsyncedStore()).sorted(s.Files)
}

// missedRepeats warns if a workflow deduplicates events but its Broker does not. The workflow's setting covers only events posted directly
// to the workflow, so an event sent to the Broker twice would still start two runs.
func (s *Set) missedRepeats() (all Problems) {
	for _, w := range s.workflows {
		passesRepeats := func(b *sequence.Broker) bool {
			return b.Deduplicate == 0 && *w.broker == objectKey{sequence.BrokerKind, b.Namespace, b.Name}
		}
		if at := w.brokerAt; w.Schedule.On != nil && w.spec.Deduplicate > 0 && w.broker != nil && slices.ContainsFunc(s.brokers, passesRepeats) {
			all = append(all, &Problem{
				File: at.doc.file, Line: at.line, Field: at.path,
				Message: "warning: an event that this Broker gets twice starts two runs, as the workflow's deduplicate is only for posts to " +
					"its own address: annotate the Broker with " + sequence.DeduplicateAnnotation,
			})
		}
	}
	return all
}

// missedAnnotations warns if a step calls an annotated Service by uri, because the annotations apply only to steps that use a ref.
// Unrelated local steps often share a port, so paths are compared too: if the refs call /a and the uri calls /b, there is no warning.
func (s *Set) missedAnnotations() (all Problems) {
	annotated := make(map[string][]objectKey) // annotated Services, keyed by server address
	for key, svc := range s.services {
		if svc.annotations != (tables.Annotations{}) {
			annotated[svc.server()] = append(annotated[svc.server()], key)
		}
	}
	_, subs := s.expand()
	paths := make(map[objectKey][]string)
	for i := range subs {
		if to := subs[i].Subscriber; to != nil && to.Ref != nil {
			key := objectKey{to.Ref.Kind, cmp.Or(to.Ref.Namespace, subs[i].Namespace), to.Ref.Name}
			paths[key] = append(paths[key], strings.Trim(to.URI, "/"))
		}
	}
	for i := range subs {
		to := subs[i].Subscriber
		p, known := s.stepsAt[subs[i].Namespace+"/"+subs[i].Name]
		if !known || to == nil || to.Ref != nil {
			continue
		}
		u, why := parseURL(to.URI)
		if why != "" {
			continue
		}
		var names []string
		for _, key := range annotated[service{address: u.Scheme + "://" + u.Host}.server()] {
			if path := strings.Trim(u.Path, "/"); path == "" || paths[key] == nil || slices.Contains(paths[key], path) {
				names = append(names, strconv.Quote(key.name))
			}
		}
		if slices.Sort(names); names != nil {
			p.Message = "warning: a step with only a uri has no annotations in files: for those of Service " + orList(names) + ", name it by ref"
			all = append(all, &p)
		}
	}
	return all
}

// placeStep records the source position of a subscription's step.
func (d *document) placeStep(subscription string, v value) {
	d.load.set.stepsAt[d.meta.namespace+"/"+subscription] = Problem{File: d.file, Line: v.line, Field: v.path}
}

// warnOfMisplacedAnnotations warns about Sidestep annotations that have no effect on this kind of object. They are not errors,
// because earlier releases accept such files.
func (d *document) warnOfMisplacedAnnotations() {
	var known []string
	switch d.kind {
	case "Sequence", "Parallel":
		known = []string{annotationPrefix + "allow-channel-change"} // read by the admission policy
	case "Broker":
		known = []string{sequence.DeduplicateAnnotation, sequence.HistoryAnnotation, shortCircuitAnnotation}
	case "Trigger":
		known = []string{join.ByAnnotation, join.OnTimeoutAnnotation, join.TypesAnnotation, join.WithinAnnotation, orderingAnnotation}
	default:
		return
	}
	advice := "a flow's settings go into channelTemplate.spec, and a step's annotations on its Service"
	if d.kind == "Broker" || d.kind == "Trigger" {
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
