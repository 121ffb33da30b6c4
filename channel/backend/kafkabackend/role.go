package kafkabackend

// role is the state machine of this process's role in one group: member, leader or neither. Like the type membership, it has no
// clock and sends nothing. Its methods return the actions that are due.
//
//	out --enter--> entering --> in --resign--> resigning --> resigned --exit--> exiting --> out
//	                             \----------- exit, if it does not lead ----------/
//
// A group's leader uses an assigner to read the log and commit the positions. The leader's term begins at the offset of the
// message that made it the leader, and ends with the message that makes another peer the leader. These rules hold from one term
// to the next:
//
//   - A member sends one hello to the leader per term, and only after its own assigners from earlier terms have made their final
//     commit.
//   - A member exits only after its assigners have made their final commit. A leader that wants to exit therefore resigns first,
//     and remains an ordinary member until then.
//   - An assigner starts once every peer that was a member at the start of its term has sent a hello, exited or been expelled,
//     and this process's former assigners have made their final commit.
//
// So at most one assigner per group is active, except in expelled processes, which stop when their lease runs out
// (peers.holdsLease). A leader expels a member whose hello is overdue.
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
	uncommitted int             // number of retired assigners that have yet to make their final commit
}

// roleStatus is the membership status that this process has announced.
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

// isForThisTerm filters out messages meant for an earlier leader of the group. The argument is how far the sender had read the
// coordination topic, which shows whether it knew that we lead now.
func (r *role) isForThisTerm(at int64) bool { return r.leading && at >= r.since }

// hello records that the given peer has reported its unacked records (msgHello), so the leader no longer waits for that peer.
func (r *role) hello(from string) duties {
	delete(r.awaited, from)
	return r.proceed()
}

// finished records that this process, having stepped down as leader, has committed its last acks. It returns the actions now due.
func (r *role) finished() duties {
	r.uncommitted--
	return r.proceed()
}

// enterOrExit returns the next step towards joining the group if wanted is true, or towards leaving it otherwise.
func (r *role) enterOrExit(wanted bool) duties {
	switch {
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

// countBeat is a new leader's timeout, counted in its own heartbeats. After maxOwedBeats calls, it returns the peers to expel for not
// reporting their unacked records.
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

// reset returns r to its initial state, outside the group, with a new peer ID. It keeps only the count of unfinished offset commits.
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
