package claimcheck_test

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

func TestBegin_StartsThePutWhileThePayloadArrives(t *testing.T) {
	for _, broken := range []error{nil, errors.New("the sender has hung up")} {
		synctest.Test(t, func(t *testing.T) {
			f, data := newFixture(t), randomBytes(1, 1<<20)
			caching, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": f.store}, Current: "main", Keys: keys(t), Keep: 4 << 20})
			if err != nil {
				t.Fatal(err)
			}
			body, sender := io.Pipe()
			go func() {
				if synctest.Wait(); f.store.puts != 1 {
					t.Error("the put waits for the end of the payload")
				}
				_, _ = sender.Write(data)
				sender.CloseWithError(broken)
			}()
			claim, upload, err := caching.Begin(t.Context(), claimcheck.Payload{Owner: "shop/orders", Rest: body, Length: int64(len(data))}, disk.NewSpool(""))
			if err == nil {
				err = upload.Wait(t.Context())
			}
			switch {
			case !errors.Is(err, broken):
				t.Errorf("got %v, want %v", err, broken)
			case err == nil:
				wantPayload(t, f.Checkroom, claim, data)
			case len(f.objects(t)) > 0:
				t.Errorf("a broken upload has left %v", f.objects(t))
			}
		})
	}
}
