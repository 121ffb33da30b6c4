package sequence

// MaxChain is the maximum number of steps in a chain.
const MaxChain = 64

// Hop is one Subscription in the input of NewGraph. The names of channels and subscriptions can be any unique strings.
type Hop struct {
	// Subscription is the subscription's unique name.
	Subscription string
	// Channel is the channel that the subscription reads.
	Channel string
	// Reply is the channel that receives the subscription's replies, or "" if they do not go to a channel.
	Reply string
}

// Graph records which step follows which. It is immutable.
type Graph struct {
	next map[string]string
}

// NewGraph works out which Subscription follows which. B follows A if A replies to a channel whose only Subscription is B. If through is
// not nil, it is called once for each channel with one Subscription. It returns false to forbid links across that channel.
func NewGraph(hops []Hop, through func(channel string) bool) *Graph {
	only := make(map[string]string, len(hops)) // channel -> its only subscription, or "" if it has several
	for _, h := range hops {
		if _, several := only[h.Channel]; several {
			only[h.Channel] = ""
			continue
		}
		only[h.Channel] = h.Subscription
	}
	for c, s := range only {
		if s != "" && through != nil && !through(c) {
			only[c] = ""
		}
	}
	g := &Graph{next: make(map[string]string, len(hops))}
	for _, h := range hops {
		if next := only[h.Reply]; h.Reply != "" && next != "" {
			g.next[h.Subscription] = next
		}
	}
	return g
}

// Next returns the step that follows the given subscription. It returns "" if there is none, or more than one.
func (g *Graph) Next(subscription string) string { return g.next[subscription] }

// Chain returns the given Subscription and its successors, in order. It lists each Subscription once, even if the channels form a
// cycle, and stops at MaxChain steps. The caller owns the slice.
func (g *Graph) Chain(first string) []string {
	chain := []string{first}
	seen := map[string]bool{first: true}
	for len(chain) < MaxChain {
		next := g.next[chain[len(chain)-1]]
		if next == "" || seen[next] {
			break
		}
		seen[next] = true
		chain = append(chain, next)
	}
	return chain
}
