package jq

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Two common idioms take quadratic time in gojq. An expression that uses either is compiled a second time, with shortcuts:
//
//	reduce .[] as $x ({}; .[$x.id] = $x)   updates the object in place, as long as nothing else refers to it
//	map(select(.id | IN($ids[])))          lists the ids once, and looks each one up
//
// The optimized version handles only common cases. It aborts on others, such as a reduce body that yields two results. The
// unoptimized version then runs from the start.

// noShortcut aborts an optimized expression that meets a case it cannot handle. The unoptimized version then runs from the start.
var noShortcut = new(faults.Error)

func (m *Meter) leaveShortcuts() error {
	m.Exceeded = cmp.Or(m.Exceeded, noShortcut)
	return m.Exceeded
}

const ownerVariable = "$_owner"

// shortcuts holds the jq helper functions that optimized expressions call, keyed by name/arity. Their parameter o is the *owner that
// tracks which objects may be modified in place.
var shortcuts = func() map[string]string {
	one := func(f string) string { return "_only(o; [" + f + " | " + charging("item") + "])" }
	place := "_only(o; " + pathsOf("l") + ") as $p | "
	all := map[string]string{
		"_newOwner/0": "def _newOwner: _owner($_meter);",
		"_one/2":      "def _one(o; f): " + one("f") + " as $v | $v;",
		"_whether/2":  "def _whether(o; f): " + one("if f then true else false end") + ";",
		"_among/3": "def _among(n; v; s): . as $x | (_listed($_meter; n; v) | if . then . else try [s | " + charging("item") +
			"] catch _leave($_meter) | _list($_meter; n; v) end | _position($_meter; $x)) as $i | $i != null;",
	}
	operands := one("r") + " as $r | " + place + "getpath($p) as $l | "
	for operator, value := range map[gojq.Operator]string{
		gojq.OpAssign:    one("r") + " as $r | " + place + "$r",
		gojq.OpModify:    place + one("first(getpath($p) | r)"),
		gojq.OpUpdateAlt: operands + "($l // $r)",
		gojq.OpUpdateAdd: operands + "(_merge(o; $l; $r) | if . then . else " + arithmetic("+") + " end)",
		gojq.OpUpdateSub: operands + "(" + arithmetic("-") + ")",
	} {
		all[inPlace(operator)+"/3"] = "def " + inPlace(operator) + "(o; l; r): " + value + " as $v | _put(o; $p; $v);"
	}
	return all
}()

func inPlace(operator gojq.Operator) string { return "_inPlace" + strconv.Itoa(int(operator)) }

// addShortcuts rewrites the uses of jq's reduce and IN to run faster, and reports whether it changed any. The query must be valid. The set
// "own" holds the functions that the user defined in it.
func addShortcuts(query *gojq.Query, own map[string]bool, l *meter.Loading) bool {
	s := shortening{own: own, loading: l, changing: map[string]bool{}}
	s.visit(query, func(node any) {
		if t, is := node.(*gojq.Term); is && t.Reduce != nil {
			s.reduce(t)
		}
	})
	s.visit(query, func(node any) {
		if f, is := node.(*gojq.Func); is && f.Name == "IN" && !own[signature(f.Name, len(f.Args))] {
			s.lookUp(f)
		}
	})
	return s.found > 0
}

type shortening struct {
	own      map[string]bool
	loading  *meter.Loading
	changing map[string]bool // variables that may hold an object which is changed in place
	found    int
}

func (s *shortening) visit(tree any, visit func(node any)) {
	EachNode(reflect.ValueOf(tree), func(node any) {
		s.loading.Spend(meter.Cost{Steps: 1})
		visit(node)
	})
}

func (s *shortening) reduce(t *gojq.Term) {
	r, changes := t.Reduce, false
	if start := r.Start.Term; len(r.Patterns) != 1 || start != nil && start.SuffixList == nil &&
		slices.Contains([]gojq.TermType{gojq.TermTypeNumber, gojq.TermTypeString, gojq.TermTypeArray}, start.Type) {
		return
	}
	update := s.update(r.Update, &changes)
	if !changes {
		return
	}
	s.visit(r.Update, func(node any) {
		switch n := node.(type) {
		case *gojq.Pattern:
			s.changing[n.Name] = true
		case *gojq.PatternObject:
			s.changing[n.Key] = true
		}
	})
	r.Update, s.found = update, s.found+1
	*t = gojq.Term{Type: gojq.TermTypeQuery, SuffixList: t.SuffixList, Query: &gojq.Query{
		Left: call("_newOwner"), Op: gojq.OpPipe, Patterns: []*gojq.Pattern{{Name: ownerVariable}},
		Right: &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeReduce, Reduce: r}},
	}}
}

// update rewrites q, the body of a jq reduce, to modify objects in place instead of copying them. It sets *changes if it adds such a
// modification. The new code aborts unless each stage of the pipeline yields exactly one result: for a second result, jq would need the
// unmodified object.
func (s *shortening) update(q *gojq.Query, changes *bool) *gojq.Query {
	if q == nil || isIdentity(q) {
		return q
	}
	o := call(ownerVariable)
	switch t := q.Term; {
	case q.FuncDefs != nil:
	case q.Op == gojq.OpPipe && q.Patterns == nil:
		return &gojq.Query{Left: s.update(q.Left, changes), Op: q.Op, Right: s.update(q.Right, changes)}
	case q.Op == gojq.OpPipe && len(q.Patterns) == 1 && q.Patterns[0].Name != "":
		return &gojq.Query{Left: call("_one", o, q.Left), Op: q.Op, Patterns: q.Patterns, Right: s.update(q.Right, changes)}
	case q.Op == gojq.OpAdd && isIdentity(q.Left):
		*changes = true
		return call(inPlace(gojq.OpUpdateAdd), o, q.Left, q.Right)
	case shortcuts[inPlace(q.Op)+"/3"] != "":
		*changes = true
		return call(inPlace(q.Op), o, q.Left, q.Right)
	case t == nil || t.SuffixList != nil:
	case t.Type == gojq.TermTypeQuery:
		return parenthesized(s.update(t.Query, changes))
	case t.Func != nil && signature(t.Func.Name, len(t.Func.Args)) == "select/1" && !s.own["select/1"] && !*changes:
		// When select rejects its input, jq discards the earlier changes of this iteration. We cannot undo changes made in place, so we
		// optimize select only if nothing has been changed yet.
		return call("select", call("_whether", o, t.Func.Args[0]))
	case t.Func != nil && signature(t.Func.Name, len(t.Func.Args)) == "setpath/2" && len(s.own) == 0:
		*changes = true
		return call(inPlace(gojq.OpAssign), o, call("getpath", t.Func.Args[0]), t.Func.Args[1])
	case t.If != nil:
		choice := &gojq.If{Cond: call("_whether", o, t.If.Cond), Then: s.update(t.If.Then, changes), Else: s.update(t.If.Else, changes)}
		for _, other := range t.If.Elif {
			choice.Elif = append(choice.Elif, &gojq.IfElif{Cond: call("_whether", o, other.Cond), Then: s.update(other.Then, changes)})
		}
		return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeIf, If: choice}}
	}
	return call("_one", o, q)
}

func isIdentity(q *gojq.Query) bool {
	return q.Term != nil && q.Term.Type == gojq.TermTypeIdentity && q.Term.SuffixList == nil
}

// lookUp speeds up jq's IN(...) with a hash lookup. It applies only if the searched values all come from one variable.
func (s *shortening) lookUp(f *gojq.Func) {
	candidates := f.Args[len(f.Args)-1]
	source, others := sourceOf(candidates), -1
	if source == "" || s.changing[source] || len(s.changing) > 0 && len(s.own) > 0 || s.own["any/2"] {
		return // do not cache candidates that may be modified in place, even through a user-defined function
	}
	s.visit(candidates, func(node any) {
		switch n := node.(type) {
		case *gojq.Func:
			endless := slices.Contains([]string{"range", "repeat", "recurse", "while", "until"}, n.Name)
			if endless || strings.HasPrefix(n.Name, "$") || s.own[signature(n.Name, len(n.Args))] {
				others++
			}
		case *gojq.ObjectKeyVal:
			others += strings.Count(n.Key, "$")
		case *gojq.Term:
			others += len(n.Break)
		}
	})
	if others > 0 {
		return
	}
	s.found++
	among := call("_among", number(s.found), call(source), candidates)
	if len(f.Args) == 2 {
		among = call("any", f.Args[0], among)
	}
	*f = *among.Term.Func
}

// sourceOf returns the variable that q starts with. It returns "" if there is none or if q reads its input.
func sourceOf(q *gojq.Query) string {
	readsInput := func(s *gojq.Suffix) bool {
		i := s.Index
		return i != nil && (i.Str != nil && i.Str.Queries != nil || i.Start != nil && !isScalar(i.Start) || i.End != nil && !isScalar(i.End))
	}
	switch t := q.Term; {
	case q.Op == gojq.OpPipe && q.Patterns == nil:
		return sourceOf(q.Left)
	case t == nil || slices.ContainsFunc(t.SuffixList, readsInput):
	case t.Type == gojq.TermTypeQuery:
		return sourceOf(t.Query)
	case t.Func != nil && strings.HasPrefix(t.Func.Name, "$"):
		return t.Func.Name
	}
	return ""
}

// candidateList caches the candidates of a jq call such as IN($ids[]). The field source is the value of the variable ($ids) that they were
// computed from.
type candidateList struct{ source, candidates any }

// listed returns the cached list that a jq call such as IN($ids[]) searches. It returns nil if there is none, or if $ids has changed. The
// argument "number" identifies the call, and "source" is the current value of $ids.
func (m *Meter) listed(number, source any) any {
	if last := m.lookups.lists[number]; values.Identical(last.source, source) {
		return last.candidates
	}
	return nil
}

func (m *Meter) list(number, source, candidates any) any {
	if m.lookups.lists == nil {
		m.lookups.lists = map[any]candidateList{}
	}
	m.lookups.lists[number] = candidateList{source, candidates}
	return candidates
}

// owner tracks the objects that a jq reduce may modify in place instead of copying them. That is safe for an object that the reduce
// created itself, and that occurs only once in its accumulator.
type owner struct {
	meter  *Meter
	owned  map[unsafe.Pointer]bool
	free   map[unsafe.Pointer]int // for each list or object, how many leading entries are known to contain nothing from o.owned
	visits int                    // number of nodes that release may still visit
}

// only returns the single result of a subexpression. For zero or several results, it aborts the optimized code. The expression may now keep
// a second reference to the objects in that result, so we stop modifying them in place.
func (o *owner) only(results []any) any {
	const maxVisits = 4096
	if len(results) != 1 {
		return o.meter.leaveShortcuts()
	}
	o.visits = maxVisits
	if o.release(results[0]); o.visits <= 0 {
		o.owned = nil
	}
	if err := o.meter.Spend((maxVisits-o.visits)/4, 0); err != nil {
		return err
	}
	return results[0]
}

// release marks the objects in data as unsafe to modify in place. It gives up after visiting o.visits nodes.
func (o *owner) release(data any) {
	if o.visits--; !values.IsContainer(data) {
		return
	}
	id, _ := values.IdentityOf(data)
	list, members := values.Items(data), values.Object(data)
	length, known := len(list)+len(members), o.free[id.Address]
	if delete(o.owned, id.Address); known >= length {
		return
	}
	for i := known; i < len(list) && o.visits > 0; i++ {
		o.release(list[i])
	}
	for _, member := range members {
		if o.visits <= 0 {
			break
		}
		o.release(member)
	}
	if length >= shortList {
		o.free[id.Address] = length
	}
}

// own returns an object that is safe to modify: the given map if o already owns it, and otherwise a copy.
func (o *owner) own(members map[string]any) map[string]any {
	if o.owned[reflect.ValueOf(members).UnsafePointer()] {
		return members
	}
	copied := map[string]any{}
	if o.meter.Charge(meter.Cost{Steps: 1 + len(members), Bytes: values.ObjectBytes(len(members) + 1)}) == nil {
		maps.Copy(copied, members)
	}
	if o.owned == nil {
		o.owned = map[unsafe.Pointer]bool{}
	}
	o.owned[reflect.ValueOf(copied).UnsafePointer()] = true
	return copied
}

// put is jq's setpath, but modifies objects in place. It supports only object keys. Ignore the result if o.meter.exceeded is set.
func (o *owner) put(data any, path []any, member any) any {
	if len(path) == 0 {
		return member
	}
	members, isObject := data.(map[string]any)
	key, isKey := path[0].(string)
	if !isKey || !isObject && data != nil || len(path) > values.MaxDepth {
		return o.meter.leaveShortcuts()
	}
	members = o.own(members)
	before, has := members[key]
	if !has && o.meter.Spend(1, values.MemberBytes) != nil {
		return nil
	}
	members[key] = o.put(before, path[1:], member)
	return members
}

// merge returns a + b if both are objects, and nil otherwise.
func (o *owner) merge(a, b any) any {
	members, more := values.Object(a), values.Object(b)
	if members == nil || more == nil || o.meter.Charge(meter.Cost{Steps: len(more), Bytes: values.MemberBytes * len(more)}) != nil {
		return nil
	}
	members = o.own(members)
	maps.Copy(members, more)
	return members
}
