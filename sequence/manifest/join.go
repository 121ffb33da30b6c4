package manifest

import (
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/sequence"
)

// join reads a channel's spec.join, which makes a Parallel combine the answers of its branches into one event.
func (d *document) join(v value, s *sequence.ChannelSpec) {
	if d.kind != sequence.ParallelKind && !d.meta.stored {
		v.problem("is for the channelTemplate of a Parallel; a Trigger joins events by the annotation %s", join.TypesAnnotation)
		return
	}
	v.object(fields{
		"within": func(v value) {
			if text := v.word("a duration such as 30s or 24h"); text != "" {
				s.JoinWithin = parsed(v, text, join.ParseWithin)
			}
		},
		"onTimeout": func(v value) { s.JoinContinues = v.oneOf(join.DeadLetter, join.Continue) == join.Continue },
	})
	v.require("within")
}

// checkJoin checks a Parallel that combines the answers of its branches, and reports the settings that conflict with that.
func (d *document) checkJoin(root value, p *sequence.Parallel) {
	if p.Template.Spec.JoinWithin == 0 || len(p.Branches) == 0 {
		return
	}
	branches := root.at("spec.branches")
	if p.Template.Spec.Ordering == sequence.PerKey {
		root.at("spec.channelTemplate").problem("%v", join.ErrOrdered)
	}
	if len(p.Branches) > join.MaxSlots {
		branches.problem("has %d branches; a join takes %d at most", len(p.Branches), join.MaxSlots)
	}
	for i := range p.Branches {
		if p.Branches[i].Reply != nil {
			root.at(fmt.Sprintf("spec.branches[%d].reply", i)).problem("with a join all answers go to the Parallel's reply, as one event: leave it out")
		}
	}
	d.load.checks = append(d.load.checks, func(ix *index) {
		if first, why := ix.resolve(&p.Branches[0].Subscriber, p.Namespace); why == nil && first.Channel != "" {
			branches.problem("with a join the first branch has to call a step, and this one's subscriber is a channel: put another branch first")
		}
	})
}

// triggerJoin reads the annotations of a Trigger that joins events. It returns nil if there are none.
func (d *document) triggerJoin(ordering string) *join.Spec {
	spec, err := join.FromAnnotations(d.meta.annotations)
	var wrong *join.AnnotationError
	switch {
	case errors.As(err, &wrong):
		if at, ok := d.meta.annotationAt[wrong.Name]; ok {
			at.problem("%v", wrong.Err)
		} else {
			d.meta.nameAt.problem("%v", err)
		}
	case spec != nil && ordering == sequence.PerKey:
		d.meta.annotationAt[join.TypesAnnotation].problem("%v", join.ErrOrdered)
	}
	return spec
}
