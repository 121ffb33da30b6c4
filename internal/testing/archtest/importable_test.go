package archtest

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// importable lists the packages that other modules can import. Their exported names have to keep working, so the list must not grow.
var importable = strings.Fields(`
	channel channel/address channel/backend channel/backend/backendtest channel/backend/faultbackend
	channel/backend/kafkabackend channel/backend/membackend channel/backend/natsbackend channel/backend/natsbackend/tombstones
	channel/backend/percent channel/backend/records channel/backend/swapbackend channel/callers channel/egress channel/event
	channel/filter channel/filter/plain channel/flow channel/ingress channel/join channel/letters channel/letters/listed
	channel/payload channel/shadow channel/sidelog claimcheck claimcheck/blobstore claimcheck/faultstore claimcheck/filestore
	claimcheck/natsstore claimcheck/stores claimcheck/storetest claimcheck/storetest/s3server colocate colocate/balance
	colocate/sidecar colocate/wire kube/api/v1alpha1 kube/broker kube/clusterbackends kube/direct kube/e2etest kube/eventing
	kube/inject kube/lead kube/livetest kube/pods kube/reconcile kube/ring kube/secrets kube/serve kube/sink kube/tunnel
	kube/watch sequence sequence/manifest with/kafka with/otlp with/postgres with/s3 with/sqlite
`)

func TestNoNewPackageIsImportable(t *testing.T) {
	t.Parallel()
	for path, p := range load(t) {
		name, ours := local(path)
		if ours && name != "" && p.Name != "main" && !slices.Contains(strings.Split(name, "/"), "internal") && !slices.Contains(importable, name) {
			t.Errorf("other modules can import %s\n\tinstead: move it beneath a folder named internal", name)
		}
	}
}

// One import of a large client would silently take a package's tests out of "make test".
func TestTheCoreIsInMakeTest(t *testing.T) {
	t.Parallel()
	part := func(name string) []string {
		out, err := exec.Command("../../../hack/packages", name).Output()
		if err != nil {
			t.Fatalf("hack/packages %s: %v", name, err)
		}
		return strings.Fields(strings.ReplaceAll(string(out), "./", ""))
	}
	light := part("light")
	clients := []string{"channel/backend/kafkabackend/...", "claimcheck/blobstore", "claimcheck/stores", "internal/kafka/...", "internal/stream/kafkastream", "kube/...", "cmd/controller", "cmd/sidestep"}
	for _, name := range part("all") {
		if !anyMatch(clients, name) && !slices.Contains(light, name) {
			t.Errorf("the tests of %s link a large client\n\tinstead: begin the files that need it with //go:build !lean", name)
		}
	}
}
