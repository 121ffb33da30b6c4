package kafkabackend

// role is a state machine that tracks whether this process is outside a group, a member of it, or its leader. It has no clock and does no
// I/O. Its methods return the actions that the caller must perform.
//
//	out --enter--> entering --> in --resign--> resigning --> resigned --exit--> exiting --> out
//	                             \----------- exit, if not the leader ------------/
//
// A group's leader runs an assigner, which hands out records and commits offsets. Two assigners must never be active at once. So when a
// message in the coordination topic makes another process the leader, the handover goes like this:
//
//  1. The old leader stops its assigner and makes a final commit. If it wants to leave the group, it stays a member until that is done.
//  2. Each member, including the old leader, sends the new leader a hello message that lists its unacked records. A member that has led
//     before must finish its final commit first.
//  3. The new leader starts its assigner once every process that was a member at the change has sent a hello or left. A member that takes
//     too long is declared dead. If the new leader has led before, it also waits for its own final commit.
//
// An old leader that was declared dead takes no part in this. It stops by itself when its heartbeats are overdue (peers.holdsLease).
type role struct {
	status      roleStatus
	me          string
	leader      string
	since       int64           // offset of the message that chose the current leader, or of our own msgEnter if that came later
	leading     bool            // we lead, and have an assigner
	begun       bool            // the current assigner has been told to start (doBegin)
	awaited     map[string]bool // peers that must send msgHello before the assigner may start
	waited      int             // how long we have waited for those peers, counted in our own heartbeats
	greeted     bool            // we have sent msgHello to the current leader, which is another process
	aside       bool            // we leave the group to a preferred process: see affinity.go
	uncommitted int             // number of retired assigners that have yet to make their final commit
}

// roleStatus is how far this process has got in entering or leaving a group.
type roleStatus int

const (
	out       roleStatus = iota
	entering             // msgEnter sent, but not read back yet
	in                   // a member that may lead
	resigning            // msgResign sent, but not read back yet
	resigned             // a member that must not lead
	exiting              // msgExit sent, but not read back yet
)

// duties is a bit set of actions for localGroup.act to perform, in the order of the constants.
type duties uint

const (
	doRetire duties = 1 << iota // stop the assigner, and call role.finished after its final commit
	doLead                      // create an assigner, which waits for the members' hellos
	doBegin                     // load the positions and start the assigner
	doGreet                     // send msgHello
	doResign                    // send msgResign
	doExit                      // send msgExit
	doEnter                     // send msgEnter
)

// change processes a change of the group's members.
func (r *role) change(c *change) (do duties) {
	before := r.leader
	r.leader = c.leader
	switch {
	case c.entered == r.me && r.status == entering:
		r.status = in
	case c.resigned == r.me && r.status == resigning:
		r.status = resigned
	case c.exited == r.me:
		r.status = out
	}
	if r.leading && c.leader != r.me {
		r.leading, r.begun, r.awaited = false, false, nil
		r.uncommitted++
		do |= doRetire
	}
	switch {
	case c.leader == r.me && r.leading:
		delete(r.awaited, c.exited)
	case c.leader == r.me && r.status == in:
		r.since, r.leading, r.waited, r.greeted = c.at, true, 0, false
		r.awaited = make(map[string]bool)
		for id := range c.members {
			if id != r.me {
				r.awaited[id] = true
			}
		}
		do |= doLead
	case c.leader != before || c.entered == r.me:
		r.since, r.greeted = c.at, false
	}
	return do | r.proceed()
}

// proceed returns this process's next action in a leader handover, if any. Each follower reports its unacked records (doGreet). Once all
// have done so, the new leader starts assigning records (doBegin).
func (r *role) proceed() (do duties) {
	if r.status != in && r.status != resigning || r.uncommitted > 0 {
		return 0
	}
	if r.leading && !r.begun && len(r.awaited) == 0 {
		r.begun = true
		do |= doBegin
	}
	if !r.greeted && r.leader != "" && r.leader != r.me {
		r.greeted = true
		do |= doGreet
	}
	return do
}

// isForThisTerm reports whether a message to the group's leader is meant for us. The argument says how far the sender had read the
// coordination topic. If it had not reached the offset at which we became leader, it was writing to an earlier leader.
func (r *role) isForThisTerm(at int64) bool { return r.leading && at >= r.since }

// hello records that the given peer has reported its unacked records (msgHello), so the leader no longer waits for that peer.
func (r *role) hello(from string) duties {
	delete(r.awaited, from)
	return r.proceed()
}

// finished is called when we have stepped down as leader and committed our last acks. It returns what the caller must do next.
func (r *role) finished() duties {
	r.uncommitted--
	return r.proceed()
}

// enterOrExit moves this process towards being in the group (wanted=true) or out of it. It returns which message the caller must send for
// that, if any. A leader needs two steps to leave: it resigns first, and exits after its final commit.
func (r *role) enterOrExit(wanted bool) duties {
	switch wanted = wanted && !r.aside; {
	case wanted && r.status == out:
		r.status = entering
		return doEnter
	case !wanted && r.leading && r.status == in:
		r.status = resigning
		return doResign
	case r.uncommitted > 0:
	case r.status == resigned, !wanted && (r.status == in || r.status == entering):
		r.status = exiting
		return doExit
	}
	return 0
}

// countBeat limits how long a new leader waits for its peers to report their unacked records. Call it on each of our heartbeats. After
// maxOwedBeats calls, it returns the peers that have not reported, and the caller declares them dead.
func (r *role) countBeat() (expel []string) {
	if !r.leading || r.begun || len(r.awaited) == 0 {
		return nil
	}
	if r.waited++; r.waited < maxOwedBeats {
		return nil
	}
	r.waited = 0
	for id := range r.awaited {
		expel = append(expel, id)
	}
	return expel
}

// reset returns to the initial state when this process gets a new peer ID. Commits from our time as leader may still be running, so their
// count is kept.
func (r *role) reset(me string) {
	*r = role{me: me, uncommitted: r.uncommitted}
}

// declared returns the state announced to peers: whether this process is in the group, and whether it is willing to lead.
func (r *role) declared() (member, mayLead bool) {
	switch r.status {
	case entering, in:
		return true, true
	case resigning, resigned:
		return true, false
	}
	return false, false
}
