package e2etest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"
)

const (
	// packChart packages the Helm chart like hack/dist, using the images that hack/cluster has loaded.
	packChart = `cp -r "$REPO"/hack/dist/chart chart
mkdir chart/config && cp "$REPO"/config/[0-9]*.yaml chart/config
sed -i 's/VERSION/0.1.0/; s#REGISTRY#registry.local/sidestep#; s/tag: ""/tag: dev/' chart/{Chart,values}.yaml
helm package chart -d dist`
	// smallVolumes puts each volume on its own small file system.
	smallVolumes = `echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: small},
  provisioner: kubernetes.io/no-provisioner, allowVolumeExpansion: true}' | sed '1i---' | kubectl create -f -
for pv in local-{1,2,3,4}; do
  mount -t tmpfs -o size=256m,gid=65532,mode=2770 tmpfs "$(kubectl get pv $pv -o 'jsonpath={.spec.local.path}')"
  kubectl patch pv $pv -p '{"spec": {"storageClassName": "small"}}'
done`
	// expandVolumes grows the volumes, as a storage driver would.
	expandVolumes = `for pv in local-{1,2,3,4}; do
  mount -o remount,size=2g "$(kubectl get pv $pv -o 'jsonpath={.spec.local.path}')"
  kubectl patch pv $pv -p '{"spec": {"capacity": {"storage": "50Gi"}}}'
done`
	// replaceVolume simulates a lost disk. It restarts sidestep-store-0, the store's original pod, with an empty volume.
	replaceVolume = `pv=$(` + inSystem + `get pvc data-sidestep-store-0 -o 'jsonpath={.spec.volumeName}')
` + inSystem + `delete pvc/data-sidestep-store-0 pod/sidestep-store-0
find "$(kubectl get pv $pv -o 'jsonpath={.spec.local.path}')" -mindepth 1 -delete
echo $pv >emptied`
	offerVolume = `kubectl patch pv $(cat emptied) -p '{"spec": {"claimRef": null}}'`

	fillerBytes = 128 << 10
)

// The test follows docs/administration/storage.md using Helm, while orders are being processed.
func TestTheStoreFillsAndGrowsUnderLoad(t *testing.T) {
	c := newSite(t)
	c.sh(packChart)
	c.sh(smallVolumes)
	c.sh(c.documented("start/installing.md", "helm install") + " --set store.storageClass=small\n" + awaitRollout)
	s, hoarder := c.applyShop(), c.namespace("hoarder")
	s.operator().must("pause plain")
	hoarder.operator().must("pause plain")
	c.mustSend(s.plainURL(), "large", largePayload)
	orders := c.shop.Orders
	c.shop.Every = 100 * time.Millisecond
	c.buy(s)
	c.reaches(orders/20, 0)

	hoarded, refusal := c.fill(hoarder)
	if !strings.Contains(refusal, "quota") {
		t.Errorf("the first refusal is %q, want the namespace's quota", refusal)
	}
	c.mustSend(s.plainURL(), "beside the quota", 1)
	c.sh(`helm upgrade sidestep dist/*.tgz -n knative-eventing --reuse-values --force-conflicts --set config.quotas.log=1Gi`)
	c.mustSend(hoarder.plainURL(), "beyond the quota", 1)
	filled, refusal := c.fill(s)
	if !strings.Contains(refusal, "backend is full") {
		t.Errorf("the refusal is %q, want that the backend is full", refusal)
	}
	c.prints(`kubectl -n shop get sidestepchannel order -o 'jsonpath={.status.conditions[?(@.type=="WithinQuota")].reason}'`, "DiskFull")
	c.prints(`for pod in $(`+inSystem+`get pods -l `+dispatchers+` -o 'jsonpath={..metadata.name}'); do
kubectl get --raw /api/v1/namespaces/knative-eventing/pods/$pod:9090/proxy/metrics; done | grep ^sidestep_backend_full`, `(?m) 1$`)
	c.decide(orders / 20)
	c.reaches(0, orders/40) // wait for only half: a third cannot end, as the full store refuses their cancellation events

	c.decide(orders / 2)
	larger, three := c.documented("administration/storage.md", "store.size="), c.documented("administration/storage.md", "store.replicas=3")
	c.prints(larger, "first enlarge its claims")
	c.sh(c.documented("administration/storage.md", "--cascade=orphan"))
	c.sh(expandVolumes)
	c.sh(larger)
	c.sh(c.documented("administration/storage.md", "rollout restart") + "\n" + awaitRollout)
	c.mustSend(s.plainURL(), "larger than the former reserve", 32<<20)
	c.say("the volume is larger")

	members := c.documented("administration/storage.md", "/app members")
	const allCurrent = `(?s)( current  .*){3}`
	c.prints(three, "first stop it")
	c.say("the store stops")
	c.sh(c.documented("administration/storage.md", "--replicas=0"))
	c.sh(three)
	c.say("the store has grown\n", c.prints(members, allCurrent))
	c.sh(awaitRollout)
	c.prints(strings.Replace(three, "=3", "=1", 1), "has 3 members")

	c.sh(replaceVolume)
	c.say("a member is away\n", c.prints(members, "sidestep-store-0 .*offline"))
	c.reaches(0, orders/2)
	close(c.decisions)
	c.sh(offerVolume)
	c.say("it has refilled\n", c.prints(members, allCurrent))

	c.reaches(orders, orders)
	c.sh("for ns in shop hoarder; do kubectl -n $ns annotate sidestepchannels --all sidestep.dev/paused-; done")
	c.ends("large", largePayload)
	for _, id := range append(hoarded, filled...) {
		c.ends(id, fillerBytes)
	}
}

// fill posts events to the paused Sequence of a namespace until one is refused.
func (c *site) fill(s *scene) (accepted []string, refusal string) {
	c.t.Helper()
	for url := s.plainURL(); len(accepted)*fillerBytes < 256<<20; time.Sleep(10 * time.Millisecond) {
		id, began := fmt.Sprint(s.ns, len(accepted)), time.Now()
		switch status, text := c.send(url, id, fillerBytes); status {
		case http.StatusAccepted:
			accepted = append(accepted, id)
		case http.StatusServiceUnavailable:
			c.say(s.ns, "has stored", len(accepted)*fillerBytes>>20, "MiB, and is refused in", time.Since(began), text)
			return accepted, text
		default:
			c.t.Fatalf("%d %s", status, text)
		}
	}
	c.t.Fatal("more was accepted than fits on the disk")
	return nil, ""
}
