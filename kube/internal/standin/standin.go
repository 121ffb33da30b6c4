// Package standin defines the annotation with which one Knative Service stands in for several others. "sidestep colocate" writes
// it, and dispatchers read it.
package standin

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
)

// Annotation marks a Knative Service that runs several other Services in its own pod, and so stands in for them. It lists them, separated
// by commas. Knative Serving copies it to the KIngress.
const Annotation = "sidestep.dev/stands-in-for"

// StepLabel, followed by the name of a step's Service, is a label of a stand-in's revisions. Its value is the stand-in's name. The label
// reaches the revision's EndpointSlices, so dispatchers see a stand-in that never starts, although it gets no KIngress.
const StepLabel = "stands-in-for.sidestep.dev/"

// MaxSteps is how many steps a sidecar can call.
const MaxSteps = 64

// Step is one entry of Annotation. It names a Knative Service in the same namespace as the annotated Service. The annotated Service's pod
// runs a copy of Revision, which listens on Port.
type Step struct {
	Service, Revision string
	// Route is the UID of the Service's Route. It changes if the Service is deleted and recreated, which revision names do not.
	Route string
	Port  uint16
}

func (s Step) String() string {
	return fmt.Sprintf("%s/%s/%s/%d", s.Service, s.Revision, s.Route, s.Port)
}

// Parse reads the value of Annotation.
func Parse(text string) (all []Step, _ error) {
	for part := range strings.SplitSeq(text, ",") {
		f := strings.Split(part, "/")
		port, err := strconv.ParseUint(f[len(f)-1], 10, 16)
		if len(f) != 4 || err != nil || port == 0 || len(part) > 200 || len(all) == MaxSteps {
			return nil, fmt.Errorf("annotation %s has %.80q: want up to %d of SERVICE/REVISION/ROUTE-UID/PORT", Annotation, part, MaxSteps)
		}
		all = append(all, Step{f[0], f[1], f[2], uint16(port)})
	}
	return all, nil
}

// PodUID returns the ID that dispatchers must send to the sidecar of a Service that has Annotation. After an edit, dispatchers see the new
// list of steps while the old pods still run. The ID includes a hash of the list, so the old pods refuse requests for the new steps.
func PodUID(namespace, name, annotation string) string {
	return fmt.Sprintf("%s/%s/%.8x", namespace, name, sha256.Sum256([]byte(annotation)))
}
