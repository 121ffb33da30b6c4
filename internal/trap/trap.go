// Package trap describes flows that are valid but probably not what their author intended. "dispatcher check", the TrapFree
// condition and the log all use these messages.
package trap

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Kind identifies a trap in logs, and is used as the reason of a Kubernetes condition.
type Kind string

// Traps in flows. BodyDiscarded is detected from a step's response, KeyMissing from an event, and the others from the configuration.
const (
	NoRetries     Kind = "NoRetries"
	BodyDiscarded Kind = "BodyDiscarded"
	StepsNeverRun Kind = "StepsNeverRun"
	ChoiceLost    Kind = "ChoiceLost"
	PerPodIgnored Kind = "PerPodIgnored"
	KeyMissing    Kind = "KeyMissing"
	// AnnotationUnreadable is reported only on a cluster. In standalone mode, an invalid annotation is an error instead.
	AnnotationUnreadable Kind = "AnnotationUnreadable"
)

// Likely mistakes that show only when a running workflow makes a call.
const (
	UnlistedServer Kind = "UnlistedServer"
	OtherIssuer    Kind = "OtherIssuer"
	EmptySecret    Kind = "EmptySecret"
)

// choiceAttribute must equal channel.ChoiceAttribute.
const choiceAttribute = "answer"

// InTable returns the kinds of likely mistake that Has can detect from the configuration, without running a flow.
func InTable() []Kind {
	return []Kind{NoRetries, StepsNeverRun, ChoiceLost, PerPodIgnored, RetryInherited, AnnotationIgnored}
}

// Has reports whether the configuration of s has a trap of kind k.
func Has(s *flow.Step, k Kind) bool {
	switch k {
	case NoRetries:
		return s.RetryOmitted
	case RetryInherited:
		return s.RetryInherited
	case AnnotationIgnored:
		return s.IgnoredAnnotations != ""
	case PerPodIgnored:
		return s.Subscriber != nil && s.Subscriber.PerPodIgnored
	case StepsNeverRun:
		next, handsOver := s.HandsOver()
		return handsOver && next != nil
	case ChoiceLost:
		// This warning is about losing a decision, such as an approval, that is posted to a step's callback URL. It does not apply to steps
		// without that URL, or to JobSinks (IDPerLink), which never post a decision.
		if s.Kind != flow.CallsURL || s.AnswersWithin == 0 || s.Subscriber.IDPerLink {
			return false
		}
		next := s.Successor()
		return next != nil && next.Kind == flow.CallsURL && next.AnswersWithin == 0 && next.Successor() != nil &&
			!slices.Contains(strings.Split(next.Channel.Carry, ","), choiceAttribute)
	}
	return false
}

// Text returns the warning for a likely mistake of kind k at step s, including how to fix it.
func Text(s *flow.Step, k Kind) string {
	switch k {
	case NoRetries:
		return NoRetriesText(s.StepName())
	case PerPodIgnored:
		return PerPodIgnoredText
	case RetryInherited:
		return RetryInheritedText(s.StepName())
	case AnnotationIgnored:
		return s.IgnoredAnnotations
	case KeyMissing:
		return fmt.Sprintf("%s is ordered by key, and has got an event without the attribute partitionkey; such events arrive in any order: "+
			"have the sender set the header ce-partitionkey, to the same value for all events that must stay in order", s.StepName())
	case StepsNeverRun:
		return StepsNeverRunText(s.Successor().StepName(), s.ReplyChannel.Answers() && !s.ReplyChannel.NoAnswers)
	case ChoiceLost:
		next := s.Successor()
		return fmt.Sprintf("a choice that is made at %s reaches only %s, and not %s or later steps, unless each step copies the attribute %s to its answer: "+
			"add carry: [%[4]s] to the spec of the channelTemplate", s.StepName(), next.StepName(), next.Successor().StepName(), choiceAttribute)
	}
	return fmt.Sprintf("%s has answered with a body that is no CloudEvent, so the body is thrown away and the flow ends there: "+
		"add the headers ce-specversion, ce-id, ce-source and ce-type to pass it on, or answer 204 to end the flow", s.StepName())
}

// PerPodIgnoredText describes PerPodIgnored.
const PerPodIgnoredText = "sidestep.dev/max-in-flight-per-pod has no effect on a Knative Service, as Serving has to see the demand: set containerConcurrency"

// NoRetriesText returns the message for NoRetries.
func NoRetriesText(step string) string {
	return fmt.Sprintf("%s has no retries, as a delivery with other fields has no default for retry; one failed attempt makes a dead letter: "+
		"add retry: 20, or retry: 0 if that is meant", step)
}

// StepsNeverRunText returns the warning for a Sequence that ends early at a nested flow, so that the next step never runs. The suggested
// fix depends on whether the nested flow can return a result (answers).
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
