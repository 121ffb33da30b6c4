package workflows

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file connects activations and calls to package runfiles, for "sidestep.dev/keep: reference".

func (rt *Runtime) filesAt(s *flow.Step, m *runMemory) runfiles.Store {
	return runfiles.Store{Claims: rt.Claims, Channel: s.Channel, Memory: m.MemoryHolder}
}

func (w *activation) files() runfiles.Store { return w.rt.filesAt(w.step, w.memory) }
func (c *call) files() runfiles.Store       { return c.rt.filesAt(c.step, c.memory.of) }

// activationFiles adapts an activation to workflow.FileStore. The conversion allocates nothing.
type activationFiles activation

func (w *activationFiles) SignedURL(f *workflow.File, from time.Time, life time.Duration) (string, time.Time, error) {
	base := w.rt.Links.AnswerBase()
	if base != "" { // put the URL under LateAnswerPath, the only path that the public address forwards to us
		base += path.Clean(waits.LateAnswerPath)
	}
	return (*activation)(w).files().SignedURL(base, f, from, life)
}

func (w *activationFiles) StoresEvents(target string) bool {
	return target == "" || w.step.Workflow.Targets[target].Channel != ""
}

// keepsInput reports whether a new run takes its input as a file reference instead of reading it.
func (w *activation) keepsInput() bool {
	if w.definition == w.step.Workflow.Definition {
		return w.step.Channel.KeepsInput
	}
	return workflow.KeepsInput(w.definition)
}

// reserveFiles reserves payload store space for a new run's files, assuming that each is as large as the input. It returns false if the run
// must wait for space.
//
// A run that may have begun before a crash never waits. Waiting would move it to a new record, and its results in the call log can be found
// only through the original record.
func (w *activation) reserveFiles() bool {
	e := w.At().Event
	if w.rt.Claims == nil || e.Payload == nil || e.Type == flow.StoredRunType || !w.step.Channel.KeepsInput || w.memory.forRun != nil || w.mayHaveBegun() {
		return true
	}
	w.fileSpace = e.Size() * int64(max(0, workflow.CountKeeps(w.definition)-1))
	if w.rt.starts.Begin(w.step.Channel.Namespace, w.fileSpace, w.rt.Claims.Room().FreeFor(w.step.Channel.Namespace)) {
		return true
	}
	w.rt.Logger.SayStoreAway(w.step.UID, "to have room for the answers of their runs", nil)
	return false
}

// mayHaveBegun reports whether another process, running or crashed, may already have started this run.
func (w *activation) mayHaveBegun() bool {
	return !w.Input().OthersUntil(w.Input().Received, w.rt.LastDeathAfter).IsZero()
}

// reserveFilesAgain reserves payload store space for the answers that a resumed run still expects.
func (w *activation) reserveFilesAgain() {
	if w.fileSpace > 0 || w.run == nil || len(w.run.Files()) == 0 {
		return
	}
	files := w.run.Files()
	w.fileSpace = files[len(files)-1].Size * int64(max(0, workflow.CountKeeps(w.definition)-len(files)))
	w.rt.starts.Resume(w.step.Channel.Namespace, w.fileSpace)
}

// takenInput caches the file created from an input event, because a task may start its run several times.
type takenInput struct {
	of   *event.Event
	file *workflow.File
}

// takeInput turns the data of the input event e into a file of the run. The data is then deleted when the run ends, instead of
// when e's record is acked.
func (w *activation) takeInput(e *event.Event) (*workflow.File, error) {
	if taken := w.memory.input; taken.of == e {
		return taken.file, nil
	}
	store := w.files()
	// If the namespace is over its storage quota, the run waits for space. Two kinds of run do not. One may have begun before a crash (see
	// reserveFiles). The other was called by a flow, which may hold the space until it gets the answer, so waiting could deadlock. A called
	// run does wait if its input must be decompressed.
	store.WaitsForQuota = w.Input().MayWaitForQuota() && !w.mayHaveBegun() && (gunzip.Is(e.ContentEncoding()) || len(flow.ContextIn(e).Returns) == 0)
	f, err := store.Take(w.Context(), e)
	if err != nil {
		return nil, err
	}
	if w.memory.input = (takenInput{e, f}); w.files().Is(f, e.Payload) {
		f.Shared = f.Shared || !w.writer.Payloads().Owns(e.Payload)
		w.writer.Payloads().Publishing(e.Payload)
	}
	return f, nil
}

// save returns a copy of e that contains the serialized, signed run.
func (w *activation) save(e *event.Event) *event.Event {
	if files := w.run.Files(); files != nil {
		e, _ = w.files().Renew(w.Context(), e, files) // a failed renewal is retried when the record is encoded
	}
	w.withRun(func() { e = w.rt.Signer.StoreRun(w.step.Channel, e, w.run.Save()) })
	return e
}

// output returns the answer event of a completed run. If the output is a file that nothing else uses, the event takes ownership of it.
func (w *activation) output(step workflow.Step) (*event.Event, error) {
	answer, f := w.answer(WorkflowCompleted, step.Output), step.OutputFile
	if f == nil {
		return answer, nil
	}
	p, err := w.files().Payload(f, true)
	// If only this run uses the file, let it be deleted together with the answer. That is unsafe after a crash: a copy of the answer may
	// already have been sent, and still need the file.
	if own := w.files().Owned(w.run.Files())[payload.Object(p)]; own != nil && !w.memory.recovering {
		p = own
	}
	answer.DataContentType = f.ContentType
	return payload.With(answer, p), err
}

// releaseFiles returns a function that deletes a finished run's files, to be called once outcome o is durable. It returns nil if
// there is nothing to delete. A run that failed keeps its files for its dead letter, unless it was rewound.
func (w *activation) releaseFiles(o *engine.Outcome) func() error {
	if w.rewound != nil {
		return w.releaseRewound()
	}
	if o.Verdict == engine.Failed && o.Position.Event == nil && w.run != nil && len(w.files().Owned(w.run.Files())) < len(w.run.Files()) {
		w.SetEvent(w.At().Event.With(event.Attribute{Name: endedAttribute, Value: "true"})) // keeps Runtime.Dropped from deleting files that the run has shared
	}
	if o.Verdict != engine.Answered && o.Verdict != engine.Cancelled || w.run == nil || w.run.Files() == nil {
		return nil
	}
	task, payloads, discards, store, files, input := w.Task, w.writer.Payloads(), w.rt.Discards, w.files(), w.run.Files(), w.memory.input
	owned := store.Owned(files)
	if o.Answer != nil && owned[payload.Object(o.Answer.Payload)] != nil {
		// The answer carries one of the run's files, which must not be deleted if the answer is forwarded. We have two Payload values for
		// that file, and forwarding marks only the answer's as in use. So give that one to the cleanup below.
		owned[payload.Object(o.Answer.Payload)] = o.Answer.Payload
	}
	if o.Verdict == engine.Cancelled && w.At().Event.Type == flow.StoredRunType {
		// Cancelling a stored run normally deletes the files that it lists. That list is outdated by now, so disable it. The cleanup below
		// deletes the current files.
		w.SetEvent(runfiles.WithoutFiles(w.At().Event))
	}
	// The payload of a redelivered input is normally not deleted, because an earlier delivery may have passed it on. Here the call log
	// shows that it was not passed on, so allow the deletion.
	if in := payload.Object(w.Input().Event.Payload); w.log != nil && owned[in] != nil && (o.Answer == nil || payload.Object(o.Answer.Payload) != in) {
		w.Chain().OwnsInput = true
	}
	isInputAtHand := w.At().Event.Type != flow.StoredRunType
	return func() error {
		if err := store.KeepLinked(task.Context(), files); err != nil {
			return err
		}
		for object, p := range owned {
			if _, shared, _ := payload.ClaimOf(p); shared {
				continue
			}
			isInput := input.of != nil && object == payload.Object(input.of.Payload)
			if isInput { // hand the input back to the task, which deletes it unless a dead letter needs it
				payloads.Withdraw(p)
			}
			if (!isInput || !isInputAtHand) && payloads.Owns(p) {
				discards.Add(p, payload.Settled{})
				payloads.Publishing(p) // keeps the task from deleting p a second time
			}
		}
		return nil
	}
}

// Dropped deletes the files of a run that an operator has dropped. e is the run's saved state, or the event that started the run if no
// state was saved.
func (rt *Runtime) Dropped(ctx context.Context, s *flow.Step, e *event.Event) {
	if s.Workflow == nil || e.Get(endedAttribute) != "" { // keep the files: the run continued after e was stored, and may have shared them
		return
	}
	if e.Type == flow.StoredRunType {
		runfiles.Discarder{Claims: rt.Claims, Signer: rt.Signer, Discards: rt.Discards}.Cancelled(ctx, s.Channel, e)
	} else if _, shared, _ := payload.ClaimOf(e.Payload); !shared && !s.Channel.Shared {
		rt.Discards.Add(e.Payload, payload.Settled{})
	}
}

// keepsAnswer reports whether the call must store its answer as a file. In a DryRun, the interpreter keeps it in memory instead.
func (c *call) keepsAnswer() bool { return c.effect.Keeps && !c.rt.dry }

// readBuffers is the approximate memory, in bytes, needed to stream a large file.
const readBuffers = 1 << 20

// stream configures a call to stream its request's files and to store its answer as a file. Call end once the outcome is set.
func (c *call) stream(ctx context.Context, r *workflow.Request, options *egress.Call, mask workflow.Mask) (end func(), err error) {
	var answer *workflow.File
	var buffers int64
	if r.Inserts != nil {
		if options.Payload, err = c.files().Body(r); err != nil {
			return nil, err
		}
		buffers = min(options.Payload.Size(), readBuffers)
		if err = c.memory.of.Grow(ctx, buffers); err != nil {
			return nil, err
		}
	}
	if c.keepsAnswer() {
		options.TakeAnswer = func(status int, header map[string]string, body io.Reader, length int64) (taken bool, err error) {
			if status >= http.StatusBadRequest || status == http.StatusAccepted && c.link.Text != "" {
				return false, nil
			}
			d := runfiles.Data{Reader: body, Length: length, ContentType: c.withoutLink(mask.ContentType(header["content-type"]))}
			d.Encoding, d.Partial = header["content-encoding"], status == http.StatusPartialContent
			answer, err = c.files().Put(ctx, d)
			return true, notStored(err)
		}
	}
	return func() {
		if c.memory.of.Grown(-buffers); c.result.Err == nil {
			c.outcome.File = answer
		} else {
			c.discard(answer)
		}
	}, nil
}

// discard deletes a file that will not be delivered to the run. It does nothing if f is nil.
func (c *call) discard(f *workflow.File) {
	if f != nil {
		p, _ := c.files().Payload(f, f.Shared)
		c.rt.Discards.Add(p, payload.Settled{})
	}
}

func notStored(err error) error {
	if errors.Is(err, event.ErrPayloadUnavailable) {
		return fmt.Errorf("%w: %w", egress.ErrReplyNotStored, err)
	}
	return err
}

// takeFile turns the answer of a step or flow into a file.
func (c *call) takeFile(ctx context.Context, e *event.Event) (f *workflow.File, err error) {
	if c.flow() != "" {
		return c.files().Copy(ctx, e)
	}
	if f, err = c.files().Take(ctx, e); f != nil && c.files().Is(c.effect.File, e.Payload) {
		f.Shared = false // the step returned the run's own file, so the answer does not make it shared
	}
	return f, notStored(err)
}

// discardReply deletes the payload of a step's answer, unless the payload is one of the run's files.
func (c *call) discardReply(e *event.Event) {
	if !c.files().Is(c.outcome.File, e.Payload) && !c.files().Is(c.effect.File, e.Payload) {
		c.rt.Discards.Add(e.Payload, payload.Settled{})
	}
}

// afterFiles handles payload store failures during a call, so that they are not blamed on the server.
func (c *call) afterFiles() {
	switch err := c.result.Err; {
	case errors.Is(err, event.ErrPayloadGone):
		c.refuse(runfiles.Lost(err))
	case errors.Is(err, egress.ErrReplyNotStored) && c.effect.Once:
		c.refuse(workflow.LimitError("the call has succeeded and is not repeatable, but the payload store is full or away, and its answer is lost"))
	case errors.Is(err, claimcheck.ErrNoRoom):
		c.refuse(storeFullError())
	case errors.Is(err, event.ErrPayloadUnavailable) && !errors.Is(err, egress.ErrNoPlace):
		c.putOff(err)
	}
}
