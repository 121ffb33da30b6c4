package v1alpha1

import (
	"bytes"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/json"
)

// readBackoffMax extracts the delivery.backoffMax values from a channel's JSON, keyed by subscriber UID ("" for the channel).
func readBackoffMax(channel []byte) map[types.UID]string {
	if !bytes.Contains(channel, []byte(`"backoffMax"`)) {
		return nil
	}
	type delivery struct {
		BackoffMax string `json:"backoffMax"`
	}
	var c struct {
		Spec struct {
			Delivery    delivery `json:"delivery"`
			Subscribers []struct {
				UID      types.UID `json:"uid"`
				Delivery delivery  `json:"delivery"`
			} `json:"subscribers"`
		} `json:"spec"`
	}
	_ = json.Unmarshal(channel, &c) // ignore the error: a value that is not a string is just left empty
	all := make(map[types.UID]string)
	for _, s := range c.Spec.Subscribers {
		all[s.UID] = s.Delivery.BackoffMax
	}
	all[""] = c.Spec.Delivery.BackoffMax
	return all
}
