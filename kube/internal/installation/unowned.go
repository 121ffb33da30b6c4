package installation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/inventory"
)

// These annotations are set on the ConfigMap sidestep-state.
const (
	// UnownedAnnotation lists the consumer groups that exist on a backend but belong to no flow.
	UnownedAnnotation = "sidestep.dev/unowned"
	// dropAnnotation lets an operator delete unowned groups. It lists "namespace/channel" or "namespace/*", separated by commas.
	dropAnnotation = "sidestep.dev/drop-unowned"
)

const (
	// searchInterval is how often a backend is scanned for consumer groups that the controller does not know about.
	searchInterval = time.Hour
	// countInterval is how often the records of an unowned group are counted.
	countInterval = 30 * time.Second
	maxReported   = 200
)

type count struct {
	records int64
	at      time.Time
}

// search lists the groups on every backend that is due for a scan.
func (k *inventoryKeeper) search(ctx context.Context) (found []inventory.Entry, failed error) {
	k.mu.Lock()
	state := k.state
	k.mu.Unlock()
	for id := range state.Backends {
		lister, ok := k.pool.Swap.Member(id).(backend.Lister)
		if !ok || k.pool.Away(id) != nil || k.now().Before(k.nextSearch[id]) {
			continue
		}
		more, err := groupsOn(ctx, lister, id)
		if k.nextSearch[id] = k.now().Add(searchInterval); err != nil {
			k.nextSearch[id], failed = k.now().Add(reportInterval), fmt.Errorf("backend %s: %w", id, err)
		}
		found = append(found, more...)
	}
	return found, failed
}

func groupsOn(ctx context.Context, b backend.Lister, id string) (found []inventory.Entry, _ error) {
	ctx, cancel := context.WithTimeout(ctx, channellog.AdminTimeout)
	defer cancel()
	groups, err := b.Groups(ctx)
	if err != nil {
		return nil, err
	}
	sides, err := b.SideLogs(ctx)
	if err != nil {
		return nil, err
	}
	partitions := make(map[string]int)
	for _, side := range sides {
		if log, n, ok := backend.ParsePartition(side); ok {
			partitions[log] = max(partitions[log], n+1)
		}
	}
	for log, names := range groups {
		for _, name := range names {
			found = append(found, inventory.Entry{
				ID: inventory.ID{Log: log, Group: name}, Place: v1alpha1.Place{Home: id, Partitions: partitions[log]}, Removed: true,
			})
		}
	}
	return found, nil
}

// countUnowned returns those of the given consumer groups that still exist, and the number of records in each. The last argument is the
// previous result. Its counts are reused until they are countInterval old.
func (s *System) countUnowned(ctx context.Context, groups inventory.List, was map[inventory.ID]count) (inventory.List, map[inventory.ID]count) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout) // groups that are not counted in time are left for the next call
	defer cancel()
	counts := make(map[inventory.ID]count)
	return slices.DeleteFunc(groups, func(e inventory.Entry) bool {
		if counts[e.ID] = was[e.ID]; s.now().Sub(was[e.ID].at) < countInterval || ctx.Err() != nil {
			return false
		}
		is, err := channellog.ContentsOf(ctx, s.pool.Swap, &e)
		if err == nil {
			counts[e.ID] = count{is.Records, s.now()}
		}
		// Forget a group that no longer exists. Also forget one that we cannot count if its subscription was removed during a backend
		// migration, because the old backend may be gone for good; see work.abandon in kube/reconcile.
		return err == nil && !is.Exists || err != nil && e.Removed && len(e.Place.Former) > 0
	}), counts
}

// oldestUnowned returns the time of the oldest record in the consumer groups that no channel owns. Their channels may yet be restored from
// a backup, so payloads and signing keys from that time on must be kept.
func (s *System) oldestUnowned(ctx context.Context, namespace string, channels []v1alpha1.SidestepChannel) (oldest time.Time, _ error) {
	for _, e := range s.stock.Get().All.Without(entriesOf(channels...)) {
		if namespace != "" && !strings.HasPrefix(e.Log, namespace+"/") {
			continue
		}
		is, err := channellog.ContentsOf(ctx, s.pool.Swap, &e)
		if err != nil {
			return oldest, err
		}
		oldest = sidelog.Older(oldest, is.Oldest)
	}
	return oldest, nil
}

// report returns the text of UnownedAnnotation.
func (s *stock) report() string {
	var b strings.Builder
	for i, e := range s.Unowned {
		if i == maxReported {
			fmt.Fprintf(&b, "and %d more\n", len(s.Unowned)-i)
			break
		}
		records := "not counted yet"
		if c := s.records[e.ID]; !c.at.IsZero() {
			records = fmt.Sprint(c.records, " records")
		}
		fmt.Fprintf(&b, "%s, subscription %s: %s\n", e.Log, cmp.Or(e.Name, "unknown"), records)
	}
	return b.String()
}

// dropAsAsked deletes the unowned groups that dropAnnotation names.
func (s *System) dropAsAsked(ctx context.Context, cm *corev1.ConfigMap, is *stock) (failed error) {
	asked := cm.Annotations[dropAnnotation]
	if asked == "" {
		return nil
	}
	names, before := strings.Fields(strings.ReplaceAll(asked, ",", " ")), len(is.Unowned)
	is.Unowned = slices.DeleteFunc(is.Unowned, func(e inventory.Entry) bool {
		if namespace, _, _ := strings.Cut(e.Log, "/"); failed != nil || !slices.Contains(names, e.Log) && !slices.Contains(names, namespace+"/*") {
			return false
		}
		failed = s.drop(ctx, &e)
		return failed == nil
	})
	if failed != nil {
		return fmt.Errorf("%s: %w", dropAnnotation, failed)
	}
	s.Events.Eventf(cm, nil, warning, "UnownedDropped", "Reconcile", "Dropped %d unowned subscriptions of %.200q", before-len(is.Unowned), asked)
	return s.note(ctx, func(cm *corev1.ConfigMap) {
		if cm.Annotations[dropAnnotation] == asked {
			delete(cm.Annotations, dropAnnotation)
		}
	})
}

// drop deletes a consumer group. It also deletes the group's log if no other group and no channel uses that log.
func (s *System) drop(ctx context.Context, e *inventory.Entry) error {
	ctx, cancel := context.WithTimeout(ctx, channellog.AdminTimeout)
	defer cancel()
	var c v1alpha1.SidestepChannel
	namespace, name, _ := strings.Cut(e.Log, "/")
	if err := s.Client.Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, &c); client.IgnoreNotFound(err) != nil {
		return err
	}
	if channellog.Owns(c.Status.Positions, e.Group) {
		return errors.New("channel " + e.Log + " has adopted its events just now")
	}
	for _, id := range channellog.PlaceOf(&e.Place, false).All() {
		m, err := channellog.MemberOf(s.pool.Swap, id)
		if err != nil {
			return err
		}
		notice, err := s.dropNotice(ctx)
		if notice.Backend = m; err == nil {
			err = notice.Tell(ctx, records.Group{Log: e.Log, Name: e.Group, Partitions: e.Place.Partitions}, cmp.Or(e.Name, name))
		}
		if err != nil {
			s.Logger.Warn("some callers and links of the dropped events go on waiting", "channel", e.Log, "error", err)
		}
		for _, g := range slices.Backward(channellog.PartitionsAt(&e.Place, e.Log, e.Group)) {
			if err := m.DeleteGroup(ctx, g.Log, g.UID); backend.IgnoreNotFound(err) != nil {
				return err
			}
		}
		if remover, ok := m.(backend.Remover); ok && c.UID == "" {
			if _, err := remover.DeleteIf(ctx, e.Log, func(groups []string) (bool, error) { return len(groups) == 0, nil }); err != nil {
				return err
			}
		}
	}
	return nil
}

var unownedRecords = prometheus.NewDesc("sidestep_unowned_records", "Stored records that belong to no flow.", []string{"namespace", "channel"}, nil)

// Describe implements prometheus.Collector.
func (s *System) Describe(to chan<- *prometheus.Desc) { to <- unownedRecords }

// Collect implements prometheus.Collector.
func (s *System) Collect(to chan<- prometheus.Metric) {
	is, byLog := s.stock.Get(), make(map[string]int64)
	for _, e := range is.Unowned {
		byLog[strings.ToValidUTF8(e.Log, "?")] += is.records[e.ID].records
	}
	for log, n := range byLog {
		namespace, name, _ := strings.Cut(log, "/")
		to <- prometheus.MustNewConstMetric(unownedRecords, prometheus.GaugeValue, float64(n), namespace, name)
	}
}
