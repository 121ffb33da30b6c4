// Package trap describes flows that are valid and most likely not what their author meant. "dispatcher check", the
// condition TrapFree and the log use the same texts.
package trap

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Kind names a trap in logs, and is the reason of a condition.
type Kind string

// The kinds. Only a step's answer shows BodyDiscarded; the table shows the others.
const (
	NoRetries     Kind = "NoRetries"
	BodyDiscarded Kind = "BodyDiscarded"
	StepsNeverRun Kind = "StepsNeverRun"
	ChoiceLost    Kind = "ChoiceLost"
)

// The kinds that only the answers to a workflow's calls show.
const (
	UnlistedServer Kind = "UnlistedServer"
	OtherIssuer    Kind = "OtherIssuer"
)

// choiceAttribute is channel.ChoiceAttribute.
const choiceAttribute = "answer"

// InTable returns the kinds that Has can tell.
func InTable() []Kind { return []Kind{NoRetries, StepsNeverRun, ChoiceLost} }

// Has reports whether the table shows a trap at s.
func Has(s *flow.Step, k Kind) bool {
	switch k {
	case NoRetries:
		return s.RetryOmitted
	case StepsNeverRun:
		next, handsOver := s.HandsOver()
		return handsOver && next != nil
	case ChoiceLost:
		if s.Kind != flow.CallsURL || s.AnswersWithin == 0 || s.Subscriber.IDPerLink { // a Job makes no choice
			return false
		}
		next := s.Successor()
		return next != nil && next.Kind == flow.CallsURL && next.AnswersWithin == 0 && next.Successor() != nil &&
			!slices.Contains(strings.Split(next.Channel.Carry, ","), choiceAttribute)
	}
	return false
}

// Text describes the trap of a step, and its remedy.
func Text(s *flow.Step, k Kind) string {
	switch k {
	case NoRetries:
		return NoRetriesText(s.StepName())
	case StepsNeverRun:
		return StepsNeverRunText(s.Successor().StepName(), s.ReplyChannel.Answers())
	case ChoiceLost:
		next := s.Successor()
		return fmt.Sprintf("a choice that is made at %s reaches only %s, and not %s or later steps, unless each step copies the attribute %s to its answer: "+
			"add carry: [%[4]s] to the spec of the channelTemplate", s.StepName(), next.StepName(), next.Successor().StepName(), choiceAttribute)
	}
	return fmt.Sprintf("%s has answered with a body that is no CloudEvent, so the body is thrown away and the flow ends there: "+
		"add the headers ce-specversion, ce-id, ce-source and ce-type to pass it on, or answer 204 to end the flow", s.StepName())
}

// NoRetriesText is the Text of NoRetries.
func NoRetriesText(step string) string {
	return fmt.Sprintf("%s has no retries, as a delivery with other fields has no default for retry; one failed attempt makes a dead letter: "+
		"add retry: 20, or retry: 0 if that is meant", step)
}

// StepsNeverRunText is the Text of StepsNeverRun. answers is Answers of the channel that gets the events.
func StepsNeverRunText(next string, answers bool) string {
	remedy := "add awaitFlows: true to the spec of the channelTemplate"
	if !answers {
		remedy = "make it the last step; awaitFlows waits only for a Sequence, a Parallel with a join, or a channel with one subscription"
	}
	return fmt.Sprintf("the Sequence ends at this step, which is another flow, so %s and the steps after it never run: %s", next, remedy)
}

// UnlistedServerText describes UnlistedServer.
func UnlistedServerText(task, host string) string {
	return fmt.Sprintf("the OpenAPI document of the task %s names the server %.256s, which is in no list of the workflow, and gets the call with its data: "+
		"if that is meant, add it to sidestep.dev/allow-hosts in document.metadata", task, host)
}

// OtherIssuerText describes OtherIssuer.
func OtherIssuerText(task, issuer string) string {
	return fmt.Sprintf("the authority of the task %s names the issuer %.256q, and not itself, so the client's secret may go to another provider: "+
		"if that issuer is meant, make it the authority", task, issuer)
}
