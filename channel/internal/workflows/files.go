package workflows

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file connects activations and calls to package runfiles, for "sidestep.dev/keep: reference".

func (rt *Runtime) filesAt(s *flow.Step, m *runMemory) runfiles.Store {
	return runfiles.Store{Claims: rt.Claims, Channel: s.Channel, Memory: m.MemoryHolder}
}

func (w *activation) files() runfiles.Store { return w.rt.filesAt(w.step, w.memory) }
func (c *call) files() runfiles.Store       { return c.rt.filesAt(c.step, c.memory.of) }

// activationFiles implements workflow.FileStore, at no cost for a run without files.
type activationFiles activation

func (w *activationFiles) SignedURL(f *workflow.File, from time.Time, life time.Duration) (string, time.Time, error) {
	return (*activation)(w).files().SignedURL(f, from, life)
}

func (w *activationFiles) StoresEvents(target string) bool {
	return target == "" || w.step.Workflow.Targets[target].Channel != ""
}

// keepsInput reports whether the input of a run that begins is a file.
func (w *activation) keepsInput() bool {
	if w.definition == w.step.Workflow.Definition {
		return w.step.Channel.KeepsInput
	}
	return workflow.KeepsInput(w.definition)
}

// reserveFiles reports false if a new run has to wait for room in the payload store. Each answer is expected to be as large as the
// input. A run that may have made calls never waits: another record would not find its call log.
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

// mayHaveBegun reports whether another process, or an earlier one, may have worked on the record.
func (w *activation) mayHaveBegun() bool {
	return !w.Input().OthersUntil(w.Input().Received, w.rt.LastDeathAfter).IsZero()
}

// reserveFilesAgain counts the answers that a run has yet to get, if it began before this activation.
func (w *activation) reserveFilesAgain() {
	if w.fileSpace > 0 || w.run == nil || len(w.run.Files()) == 0 {
		return
	}
	files := w.run.Files()
	w.fileSpace = files[len(files)-1].Size * int64(max(0, workflow.CountKeeps(w.definition)-len(files)))
	w.rt.starts.Resume(w.step.Channel.Namespace, w.fileSpace)
}

// takenInput is the file that a task has made of an event. The task may begin its run several times.
type takenInput struct {
	of   *event.Event
	file *workflow.File
}

// takeInput makes a file of the data of e. From now on the end of the run deletes that, and not the end of its record, which may be a copy.
func (w *activation) takeInput(e *event.Event) (*workflow.File, error) {
	if taken := w.memory.input; taken.of == e {
		return taken.file, nil
	}
	store := w.files()
	// A flow that calls this workflow may hold the quota until it has the answer, so its plain data does not wait.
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

// save returns e as the stored run.
func (w *activation) save(e *event.Event) *event.Event {
	if files := w.run.Files(); files != nil {
		e, _ = w.files().Renew(w.Context(), e, files) // else it is tried again for the record
	}
	w.withRun(func() { e = w.rt.Signer.StoreRun(w.step.Channel, e, w.run.Save()) })
	return e
}

// output returns the answer of a run that has completed. A file that nothing else needs becomes the answer's own payload.
func (w *activation) output(step workflow.Step) (*event.Event, error) {
	answer, f := w.answer(WorkflowCompleted, step.Output), step.OutputFile
	if f == nil {
		return answer, nil
	}
	p, err := w.files().Payload(f, true)
	if own := w.files().Owned(w.run.Files())[payload.Object(p)]; own != nil && !w.memory.recovering { // else it may have been stored before
		p = own
	}
	answer.DataContentType = f.ContentType
	return payload.With(answer, p), err
}

// releaseFiles returns what deletes the files of a run that ends with o, to be called once that is safe; or nil. A dead letter keeps them.
func (w *activation) releaseFiles(o *engine.Outcome) func() error {
	if o.Verdict != engine.Answered && o.Verdict != engine.Cancelled || w.run == nil || w.run.Files() == nil {
		return nil
	}
	task, payloads, discards, store, files, input := w.Task, w.writer.Payloads(), w.rt.Discards, w.files(), w.run.Files(), w.memory.input
	owned := store.Owned(files)
	if o.Answer != nil && owned[payload.Object(o.Answer.Payload)] != nil {
		owned[payload.Object(o.Answer.Payload)] = o.Answer.Payload // it knows whether it is lent, or a caller gets it
	}
	if o.Verdict == engine.Cancelled && w.At().Event.Type == flow.StoredRunType {
		w.SetEvent(runfiles.WithoutFiles(w.At().Event)) // its list is out of date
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
			if isInput { // the task deletes it, unless it makes a dead letter of it
				payloads.Withdraw(p)
			}
			if (!isInput || !isInputAtHand) && payloads.Owns(p) {
				discards.Add(p, payload.Settled{})
				payloads.Publishing(p) // only once
			}
		}
		return nil
	}
}

// keepsAnswer reports whether the call has to make a file of its answer. In a DryRun the run does that, in memory.
func (c *call) keepsAnswer() bool { return c.effect.Keeps && !c.rt.dry }

// readBuffers is about the memory that reading a large file takes.
const readBuffers = 1 << 20

// stream has a call send the files of its request, and store its answer. end is to be called once the call has its outcome.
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

// discard deletes a file that the run does not get. f may be nil.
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

// takeFile makes a file of the answer of a step or a flow.
func (c *call) takeFile(ctx context.Context, e *event.Event) (f *workflow.File, err error) {
	if c.flow() != "" {
		return c.files().Copy(ctx, e)
	}
	if f, err = c.files().Take(ctx, e); f != nil && c.files().Is(c.effect.File, e.Payload) {
		f.Shared = false // the step has only given back what the run has lent it
	}
	return f, notStored(err)
}

// discardReply deletes the payload of a step's answer, unless that is a file of the run.
func (c *call) discardReply(e *event.Event) {
	if !c.files().Is(c.outcome.File, e.Payload) && !c.files().Is(c.effect.File, e.Payload) {
		c.rt.Discards.Add(e.Payload, payload.Settled{})
	}
}

// afterFiles deals with the failures of the payload store, which are not the server's.
func (c *call) afterFiles() {
	switch err := c.result.Err; {
	case errors.Is(err, event.ErrPayloadGone):
		c.refuse(runfiles.Lost(err))
	case errors.Is(err, egress.ErrReplyNotStored) && c.effect.Once:
		c.refuse(workflow.LimitError("the call has succeeded and is not repeatable, but the payload store is full or away, and its answer is lost"))
	case errors.Is(err, event.ErrPayloadUnavailable) && !errors.Is(err, egress.ErrNoPlace):
		c.putOff(err)
	}
}
