// Package standin defines the annotation with which one Knative Service stands in for several others. "sidestep colocate" writes
// it, and dispatchers read it.
package standin

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
)

// Annotation lists the steps of a stand-in, separated by commas. Serving copies it to the KIngress.
const Annotation = "sidestep.dev/stands-in-for"

// MaxSteps is how many steps a sidecar can call.
const MaxSteps = 64

// Step is one of the Knative Services that a stand-in replaces. Both are in the same namespace. The stand-in's pod runs a copy of the
// Service's Revision, on Port.
type Step struct {
	Service, Revision string
	// Route is the UID of the Service's Route. We use it to notice that the Service was deleted and recreated, since the revision names
	// would stay the same.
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

// PodUID returns the ID that the sidecar of a stand-in expects in each request. It includes a hash of the step list (annotation), because
// dispatchers see a new list before the new pods run. The hash makes old pods refuse requests that are meant for the new steps.
func PodUID(namespace, name, annotation string) string {
	return fmt.Sprintf("%s/%s/%.8x", namespace, name, sha256.Sum256([]byte(annotation)))
}
