package engine

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

func TestEncode_TheRecordIsSignedAndNeverDueForOlderDispatchers(t *testing.T) {
	codec := &payload.Codec{Signer: new(flow.Signer)}
	if err := codec.Signer.SetKeys(bytes.Repeat([]byte("k"), 32)); err != nil {
		t.Fatal(err)
	}
	rec, err := encodePendingAnswer(t.Context(), codec, &callers.Owed{Caller: flow.Caller{ID: "ann"}, Channel: new(flow.Channel)})
	if err != nil {
		t.Fatal(err)
	}
	if longest, _ := sidelog.Waits(PendingAnswersPurpose); longest != 0 || !sidelog.IsLater(PendingAnswersPurpose) || flow.Due(rec).Before(time.Now().AddDate(10, 0, 0)) {
		t.Error("an older dispatcher would read the record, and drop it")
	}
	rec.Data = bytes.Replace(rec.Data, []byte("ann"), []byte("bob"), 1)
	if _, err := DecodePendingAnswer(codec, rec); !errors.Is(err, flow.ErrForged) {
		t.Errorf("with another caller: got %v, want ErrForged", err)
	}
}
