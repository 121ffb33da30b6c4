package workflows

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file switches a run to a newer definition when the run is next loaded. The operator's command (migrate.go) only stores a request for
// that, a runs.Migration. It cannot change the run itself: log records are immutable, and a second record would duplicate the run.

func (w *activation) migrate() engine.Outcome {
	if w.At().Event.Type != flow.StoredRunType {
		return engine.Outcome{}
	}
	for _, m := range w.rt.Runs.MigrationsOf(w.step, flow.RunOf(w.At().Event)) {
		if !m.Time.After(w.run.MovedAt()) {
			continue
		}
		definition, err := w.rt.definitionOf(w.Context(), w.step, m)
		if errors.Is(err, event.ErrPayloadUnavailable) {
			w.rt.Logger.SayStoreAway(w.step.UID, "to get the definition that they were migrated to", err)
			return engine.Outcome{Verdict: engine.StoreAway}
		}
		if err == nil {
			w.compute(func() { err = w.move(definition, moveOf(m)) })
		}
		w.recordDefinition()
		if err != nil && w.rt.Logger.MayWarn(w.step.UID+" migration") {
			w.rt.Logger.Warn("a run cannot be migrated now, and keeps its definition until it can",
				"workflow", w.step.FullName(), "id", flow.RunOf(w.At().Event).ID, "error", err)
		}
	}
	return engine.Outcome{}
}

// tapedMove is the call log entry that records a run's migration.
type tapedMove struct {
	workflow.Move
	Sealed string `json:"sealed"` // the new definition, signed
}

func (w *activation) move(definition string, how workflow.Move) error {
	if err := w.rt.move(w.run, definition, how); err != nil || w.log == nil {
		return err
	}
	text, err := json.Marshal(tapedMove{how, string(w.rt.Signer.SealDefinition(w.step, definition))})
	w.run.Note(noteMoved, text)
	return err
}

// moveAgain repeats a run's migration during crash recovery. The argument is the call log entry that move wrote.
func (w *activation) moveAgain(note []byte) error {
	var m tapedMove
	if err := json.Unmarshal(note, &m); err != nil {
		return err
	}
	definition := w.rt.Signer.OpenDefinition(w.step, []byte(m.Sealed))
	if definition == "" {
		return errNoDefinition
	}
	return w.rt.move(w.run, definition, m.Move)
}

func moveOf(m *runs.Migration) workflow.Move {
	return workflow.Move{At: m.Time, Renames: m.Renames, Waiting: true}
}

// learnMigration handles a run that was woken to be migrated. If this process does not know that migration yet, it reloads the list.
func (t runTask) learnMigration(s *flow.Step, run *event.Event, wakeUp *join.Piece) error {
	if slices.ContainsFunc(t.rt.Runs.MigrationsOf(s, flow.RunOf(run)), func(m *runs.Migration) bool { return wakeUpID(m) == wakeUp.Event.ID }) {
		return nil
	}
	if err := t.rt.LearnMigrations(t.Context()); err != nil {
		return fmt.Errorf("%w: %w", event.ErrPayloadUnavailable, err)
	}
	return nil
}

func wakeUpID(m *runs.Migration) string { return strconv.FormatInt(m.Time.UnixMilli(), 10) }

// A run migrates only when it wakes, and the workflow may have been edited again by then. So a migration saves its target definition in the
// payload store. The store keeps metadata for more than a day only if it is small. The definition is therefore saved in signed pieces of
// definitionPiece bytes.
const (
	definitionPiece = 15 << 10
	migrationLasts  = workflow.MaxLife + 24*time.Hour
)

// definitionName hashes a definition with its workflow's name, so that a migration cannot refer to another workflow's definition.
func definitionName(s *flow.Step, definition string) string {
	return join.KeyOf(s.FullName(), definition).String()
}

func pieceName(definition string, offset int) string {
	return "definition-" + definition + "-" + strconv.Itoa(offset)
}

// putDefinition saves the current definition of s in the payload store.
func (rt *Runtime) putDefinition(ctx context.Context, s *flow.Step) error {
	name, offset := definitionName(s, s.Workflow.Definition), 0
	for piece := range slices.Chunk([]byte(s.Workflow.Definition), definitionPiece) {
		if err := rt.Claims.Room().PutGlobalNote(ctx, pieceName(name, offset), piece, migrationLasts); err != nil {
			return fmt.Errorf("store the newest definition in the payload store: %w", err)
		}
		offset += len(piece)
	}
	return nil
}

func (rt *Runtime) definitionOf(ctx context.Context, s *flow.Step, m *runs.Migration) (text string, _ error) {
	if definitionName(s, s.Workflow.Definition) == m.Definition {
		return s.Workflow.Definition, nil
	}
	key := [2]string{m.Workflow, m.Definition}
	if known := rt.definitions.get(key); known != nil {
		return *known, nil
	}
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	for definitionName(s, text) != m.Definition {
		piece, err := rt.Claims.Room().GlobalNote(ctx, pieceName(m.Definition, len(text)))
		switch {
		case errors.Is(err, claimcheck.ErrNotFound), errors.Is(err, claimcheck.ErrName):
			return "", errors.New("the definition is no longer in the payload store, or was signed with another key: migrate again")
		case err != nil:
			return "", fmt.Errorf("%w: %w", event.ErrPayloadUnavailable, err)
		}
		text += string(piece)
	}
	rt.definitions.put(s.Channel.Namespace, key, &text, len(text))
	return text, nil
}
