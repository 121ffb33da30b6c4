package join

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Ticket travels with an event through a Parallel's branch. It holds the branch's number, and the key of the join that gets the branch's
// answer. Both are fixed when the event enters the branch, so neither a step nor an edit of the Parallel can misroute the answer.
type Ticket struct {
	Key              Key
	Branch, Branches int
	// Subject is the id of the event that entered the Parallel.
	Subject string
	// Entered is when the event entered the Parallel.
	Entered time.Time
	// Spent means that the branch has already reported a failure to the join. Its dead letter may still be redriven.
	Spent bool
}

// Part returns the part for a branch that has just finished with outcome o.
func (t *Ticket) Part(o Outcome, within time.Duration, now time.Time) Part {
	deadline := t.Entered.Add(within)
	return Part{
		Key: t.Key, ID: BranchID(t.Branch, t.Branches, o), Since: t.Entered, Deadline: deadline,
		Late: t.Spent || now.After(deadline), Outcome: o, Subject: t.Subject,
	}
}

// Tickets holds one Ticket for each Parallel that an event is in, outermost first. The encoding contains no white space or semicolons:
//
//	<flow>.<key>.<branch>.<branches>.<subject>.<entered, unix ms>.<spent>,...
type Tickets string

// maxTickets limits the tickets that an event carries: one for the outermost Parallel, and one per level of nesting (flow.MaxReturns).
// Adding a ticket to a full list drops the oldest.
const maxTickets = 1 + 8

func prefixOf(flow string) string { return KeyOf(flow).String()[:12] + "." }

// Find returns the ticket for a flow.
func (all Tickets) Find(flow string) (t Ticket, ok bool) {
	if all == "" {
		return t, false
	}
	prefix := prefixOf(flow)
	for one := range strings.SplitSeq(string(all), ",") {
		if f := strings.Split(one, "."); strings.HasPrefix(one, prefix) && len(f) == 7 {
			t.Branch, _ = strconv.Atoi(f[2]) // a wrong number fails the check below
			t.Branches, _ = strconv.Atoi(f[3])
			entered, _ := strconv.ParseInt(f[5], 10, 64)
			t.Subject, t.Entered, t.Spent = decodeText(f[4]), time.UnixMilli(entered), f[6] == "true"
			t.Key, ok = ParseKey(f[1])
			return t, ok && t.Branch >= 0 && t.Branch < t.Branches && t.Branches <= MaxSlots
		}
	}
	return t, false
}

// With returns the list with t as the ticket for the Parallel named flow. It replaces an earlier ticket for that Parallel.
func (all Tickets) With(flow string, t Ticket) Tickets {
	one := prefixOf(flow) + strings.Join([]string{
		t.Key.String(), strconv.Itoa(t.Branch), strconv.Itoa(t.Branches), encodeText(t.Subject),
		strconv.FormatInt(t.Entered.UnixMilli(), 10), strconv.FormatBool(t.Spent),
	}, ".")
	list := append(all.others(flow), one)
	return Tickets(strings.Join(list[max(0, len(list)-maxTickets):], ","))
}

// AnySpent reports whether any branch that the event is in has already reported a failure to its join.
func (all Tickets) AnySpent() bool { return strings.Contains(string(all)+",", ".true,") }

// Without returns the list without the flow's ticket.
func (all Tickets) Without(flow string) Tickets { return Tickets(strings.Join(all.others(flow), ",")) }

func (all Tickets) others(flow string) []string {
	if all == "" {
		return nil
	}
	prefix := prefixOf(flow)
	return slices.DeleteFunc(strings.Split(string(all), ","), func(one string) bool { return strings.HasPrefix(one, prefix) })
}
