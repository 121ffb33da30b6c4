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

// Step is a Knative Service in the stand-in's namespace. The stand-in runs a copy of its Revision on Port.
type Step struct {
	Service, Revision string
	// Route is the UID of the Service's Route. It reveals that the Service was deleted and recreated, which Revision cannot, because a
	// recreated Service reuses its revision names.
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

// PodUID returns the ID that a request must carry for a stand-in's sidecar to accept it. The ID includes a hash of the annotation, because
// dispatchers see a new annotation before the new pods run. Pods that still run the old steps then refuse the requests.
func PodUID(namespace, name, annotation string) string {
	return fmt.Sprintf("%s/%s/%.8x", namespace, name, sha256.Sum256([]byte(annotation)))
}
