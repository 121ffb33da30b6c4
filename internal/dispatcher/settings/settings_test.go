package settings_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/settings"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestEverySettingOfAReplicaComesFromTheFile(t *testing.T) {
	t.Parallel()
	got := settings.Of(&manifest.Config{
		ClaimCheck: manifest.ClaimCheck{Threshold: 1, MaxEventBytes: 2, LinkTTL: time.Second, MaxStructuredBytes: 3},
		Dispatch: manifest.Dispatch{
			MaxInFlight: 4, ByteBudget: 5, DiskBudget: 11, CheckpointAfter: time.Minute, Routing: balance.Maglev, AnswerURL: "https://flows.example",
			ByURL: true, NoWake: true,
		},
		DeadLetters: channel.DeadLetterLimits{Keep: time.Hour, Bytes: 6},
		RetainBytes: 10,
		Quotas:      manifest.Quotas{Log: 7, Payloads: 8},
		History:     manifest.History{MaxBytes: 9, Sample: 0.5},
	})
	seen := make(map[any]string)
	var visit func(name string, v reflect.Value)
	visit = func(name string, v reflect.Value) {
		if v.Kind() == reflect.Struct {
			for i := range v.NumField() {
				visit(name+"."+v.Type().Field(i).Name, v.Field(i))
			}
			return
		}
		if v.IsZero() {
			t.Errorf("%s is not set", name)
		}
		if other := seen[v.Interface()]; other != "" && v.Kind() != reflect.Bool {
			t.Errorf("%s has what %s has: %v", name, other, v)
		}
		seen[v.Interface()] = name
	}
	visit("Settings", reflect.ValueOf(got))
	// The booleans all have the same value above, so tell them apart here.
	if got := settings.Of(&manifest.Config{Dispatch: manifest.Dispatch{ByURL: true}}); !got.ByURL || got.Tuning.NoWake {
		t.Errorf("ByURL alone gives %+v", got)
	}
}
