package v1alpha1

import (
	"bytes"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/json"
)

// readBackoffMax returns SidestepChannel.BackoffMax for a channel's JSON.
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
	_ = json.Unmarshal(channel, &c) // non-string values are ignored
	all := make(map[types.UID]string)
	for _, s := range c.Spec.Subscribers {
		all[s.UID] = s.Delivery.BackoffMax
	}
	all[""] = c.Spec.Delivery.BackoffMax
	return all
}
