package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/json"
)

// UnmarshalJSON decodes a channel. If the spec or status is invalid, for example because of a badly escaped URL, it sets
// Unreadable instead of returning an error. The API server sends channels as a list, so one error would hide all other channels.
func (c *SidestepChannel) UnmarshalJSON(b []byte) error {
	type plain SidestepChannel
	c.Unreadable, c.BackoffMax = "", readBackoffMax(b)
	err := json.Unmarshal(b, (*plain)(c))
	if err == nil {
		return nil
	}
	var rest struct {
		metav1.TypeMeta   `json:",inline"`
		metav1.ObjectMeta `json:"metadata,omitempty"`
	}
	if json.Unmarshal(b, &rest) != nil {
		return err
	}
	var state struct {
		Status SidestepChannelStatus `json:"status,omitempty"`
	}
	if json.Unmarshal(b, &state) != nil {
		state.Status = SidestepChannelStatus{}
	}
	*c = SidestepChannel{TypeMeta: rest.TypeMeta, ObjectMeta: rest.ObjectMeta, Status: state.Status, Unreadable: err.Error()}
	return nil
}
