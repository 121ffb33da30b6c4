package kafkabackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/segmentio/kafka-go/protocol/describeconfigs"
	"github.com/segmentio/kafka-go/protocol/incrementalalterconfigs"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// A broker's defaults, or somebody's later change, could make a topic delete records too soon. So we set all retention settings when we
// create a topic. We check and correct them at startup, and about every ten minutes.
//
// Shortening a topic's retention deletes records. We do that only if the user has set a retention for that particular log.

// Errors returned by Backend.Kept.
var (
	// ErrExpiring means that accepted records could be deleted before they are acked.
	ErrExpiring = errors.New("accepted events could expire")
	// ErrExpired means that unacked records were deleted within the last day.
	ErrExpired = errors.New("accepted events have expired")
)

// lastCheck records the last check of a topic's settings. The topic is checked again when its
// wanted retention changes.
type lastCheck struct {
	at    time.Time
	keeps string
}

// retentionChecker watches for topic retention settings that would delete unacked records, and counts the records lost that way.
type retentionChecker struct {
	b *Backend

	mu      sync.Mutex
	checked map[string]lastCheck     // by topic
	finite  map[string]time.Duration // retention by log, for logs with a limited one
	risks   map[string]string        // by log: which setting of its topic is wrong
	aging   map[string]string        // by log: which group has records that are about to expire
	losses  map[string]loss
	blind   bool // the warning about unreadable settings has been logged
}

type loss struct {
	records int64
	last    time.Time
}

const (
	// lossReported is how long Backend.Kept goes on returning ErrExpired after Kafka has deleted unacked records.
	lossReported = 24 * time.Hour
	// checkInterval is how often a topic's settings are checked, in multiples of Config.Refresh.
	checkInterval = 20
)

func newRetentionChecker(b *Backend) *retentionChecker {
	return &retentionChecker{
		b: b, checked: make(map[string]lastCheck), finite: make(map[string]time.Duration),
		risks: make(map[string]string), losses: make(map[string]loss),
	}
}

// Kept returns nil if Kafka keeps a log's records until they are acked. It returns ErrExpiring if unacked records are at risk, and
// ErrExpired if some were recently lost. The error's text gives details for the operator. Kept never waits for a broker.
func (b *Backend) Kept(log string) error {
	k := b.retention
	k.mu.Lock()
	defer k.mu.Unlock()
	if l, ok := k.losses[log]; ok && time.Since(l.last) < lossReported {
		return fmt.Errorf("%w: %d, the last ones at %s; set a longer retention, or look for what keeps them",
			ErrExpired, l.records, l.last.UTC().Format(time.RFC3339))
	}
	for _, why := range []string{k.aging[log], k.risks[log], k.risks[b.catalog.reader.Partition.Topic]} { // a risk to the catalog affects every log
		if why != "" {
			return fmt.Errorf("%w: %s", ErrExpiring, why)
		}
	}
	return nil
}

// Expiring returns how many topics could lose accepted records, as far as this process knows.
func (b *Backend) Expiring() int {
	k := b.retention
	k.mu.Lock()
	defer k.mu.Unlock()
	n := len(k.risks)
	for log := range k.aging {
		if k.risks[log] == "" {
			n++
		}
	}
	return n
}

// lost counts and logs n records that the broker deleted before they were acked.
func (b *Backend) lost(g *localGroup, partition int32, n int64) {
	if backend.IsRetained(string(g.log.Name)) {
		return // expiry is expected here: this log only holds copies of events that were already delivered
	}
	b.expired.Add(n)
	b.retention.lost(string(g.log.Name), n)
	b.config.Logger.Error("kafka: records expired before they were acked",
		"log", string(g.log.Name), "group", g.entry.Group, "partition", partition, "records", n)
}

func (k *retentionChecker) lost(log string, n int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.losses[log]
	if time.Since(l.last) > lossReported {
		l.records = 0
	}
	k.losses[log] = loss{l.records + n, time.Now()}
}

// run periodically checks the topics' retention settings, and saves the groups' positions to the catalog.
func (k *retentionChecker) run() {
	tick := time.NewTicker(k.b.config.Refresh)
	defer tick.Stop()
	for {
		if err := k.runOnce(k.b.life); err != nil && k.b.life.Err() == nil {
			k.complain(err)
		}
		k.b.savePositions(k.b.life)
		select {
		case <-tick.C:
		case <-k.b.life.Done():
			return
		}
	}
}

// complain warns that the topics' retention settings cannot be read, unless that warning was already logged.
func (k *retentionChecker) complain(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.blind {
		k.blind = true
		k.b.config.Logger.Warn("kafka: cannot read how long topics keep records; allow DescribeConfigs and AlterConfigs on them, "+
			"or see to it that retention.bytes is -1", "error", err)
	}
}

func (k *retentionChecker) runOnce(ctx context.Context) error {
	due := k.due()
	var errs []error
	for part := range slices.Chunk(due, transport.TopicsPerRequest) {
		if err := k.check(ctx, part); err != nil {
			errs = append(errs, err)
			break
		}
	}
	if len(due) > 0 {
		k.checkAge(ctx)
	}
	return errors.Join(errs...)
}

// due returns the topics that are to be checked now.
func (k *retentionChecker) due() (due []topicRules) {
	b := k.b
	catalog, fleet := b.catalog.reader.Partition.Topic, b.peers.reader.Partition.Topic
	all := []topicRules{{topic: catalog, log: catalog, rules: catalogRules()}, {topic: fleet, log: fleet, rules: logRules(b.peersRetention())}}
	there := map[string]bool{catalog: true, fleet: true}
	for _, e := range b.catalog.made() {
		there[string(e.Name)] = true
		all = append(all, topicRules{topic: e.Topic, log: string(e.Name), rules: b.rulesOf(string(e.Name))})
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	gone := func(log string) bool { return !there[log] }
	maps.DeleteFunc(k.risks, func(log, _ string) bool { return gone(log) })
	maps.DeleteFunc(k.losses, func(log string, _ loss) bool { return gone(log) })
	maps.DeleteFunc(k.finite, func(log string, _ time.Duration) bool { return gone(log) })
	before := k.checked
	k.checked = make(map[string]lastCheck, len(all))
	for _, t := range all {
		if last, ok := before[t.topic]; ok && time.Since(last.at) < checkInterval*b.config.Refresh && last.keeps == t.keeps() {
			k.checked[t.topic] = last
		} else {
			due = append(due, t)
		}
	}
	return due
}

// check reads the settings of some topics, corrects them, and notes the settings that stay wrong.
func (k *retentionChecker) check(ctx context.Context, topics []topicRules) error {
	has, err := k.b.describe(ctx, topics)
	if err != nil {
		return err
	}
	wrong := lacking(topics, has)
	var refused error
	if len(wrong) > 0 {
		if refused = k.b.correctSettings(ctx, wrong, has); refused == nil {
			k.b.config.Logger.Info("kafka: corrected for how long topics keep their records", "topics", len(wrong))
		}
		if err := k.reread(ctx, wrong, has, refused == nil); err != nil {
			return err
		}
	}
	k.note(topics, has, refused)
	return nil
}

// reread fetches the topics' current settings into the map "has". Pass changed=true if we have just corrected them. Brokers apply changes
// with a delay, so reread then polls for a while, until the settings are right.
func (k *retentionChecker) reread(ctx context.Context, topics []topicRules, has map[string]map[string]string, changed bool) error {
	for begun := time.Now(); ; {
		again, err := k.b.describe(ctx, topics)
		if err != nil {
			return err
		}
		maps.Copy(has, again)
		if !changed || time.Since(begun) > takesEffect || len(lacking(topics, has)) == 0 {
			return nil
		}
		select {
		case <-time.After(takesEffect / 20):
		case <-ctx.Done():
			return transport.ContextError(ctx)
		}
	}
}

// takesEffect is how long a changed setting may take to be in force on all brokers.
const takesEffect = 2 * time.Second

func (k *retentionChecker) note(topics []topicRules, has map[string]map[string]string, refused error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, t := range topics {
		if _, ok := has[t.topic]; !ok {
			continue // the topic is too new to be known, or was deleted
		}
		if ms, err := strconv.ParseInt(has[t.topic][retentionTime], 10, 64); err == nil && ms >= 0 {
			k.finite[t.log] = time.Duration(ms) * time.Millisecond
		} else {
			delete(k.finite, t.log)
		}
		broken := t.lacks(has[t.topic])
		wrong := len(broken)
		if broken = slices.DeleteFunc(broken, func(r rule) bool { return r.enough(has[t.topic][r.name]) }); len(broken) == 0 {
			if wrong > 0 && refused != nil && t.keeps() != unlimited {
				k.b.config.Logger.Warn("kafka: a topic keeps its records for longer than its log is to; allow AlterConfigs on it",
					"log", t.log, "topic", t.topic, "wanted", t.keeps(), "error", refused)
			}
			k.checked[t.topic] = lastCheck{time.Now(), t.keeps()} // the topic is safe, so it needs no check for a while
			delete(k.risks, t.log)
			continue
		}
		r := broken[0]
		why := fmt.Sprintf("topic %s has %s=%s; set it to %s", t.topic, r.name, has[t.topic][r.name], r.want)
		if refused != nil {
			why += fmt.Sprintf(" (the broker refused it: %v)", refused)
		}
		if k.risks[t.log] == "" {
			k.warn(t.log, why)
		}
		k.risks[t.log] = why
	}
}

func (k *retentionChecker) warn(log, why string) {
	k.b.config.Logger.Error("kafka: accepted events could expire before they are delivered", "log", log, "why", why)
}

// checkAge warns when the oldest unacked record of a group is about to expire. It checks only groups that this process leads.
func (k *retentionChecker) checkAge(ctx context.Context) {
	aging := make(map[string]string)
	for _, g := range k.b.leads() {
		log := string(g.log.Name)
		if backend.IsRetained(log) {
			continue // skip logs that only keep copies of events: their records are never acked, and are meant to expire
		}
		k.mu.Lock()
		maxAge, expires := k.finite[log]
		k.mu.Unlock()
		own := k.b.catalog.ownOf(log).Retention
		if !expires {
			maxAge = cmp.Or(own, k.b.config.Retention) // fall back to the configured retention, in case the topic's is unreadable
		}
		if maxAge <= 0 {
			continue
		}
		lag, err := k.b.lag(ctx, g.log, g.entry)
		if err != nil || lag.Records == 0 || time.Since(lag.Oldest) < maxAge/4*3 {
			continue
		}
		where := ""
		if own > 0 {
			where = " for the channel" // point the user to the channel's setting, because we would revert a change to the topic
		}
		aging[log] = fmt.Sprintf("subscription %s has %d events to settle, the oldest of %s, and the topic keeps them for %v; set a longer retention%s",
			g.entry.Group, lag.Records, lag.Oldest.UTC().Format(time.RFC3339), maxAge, where)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for log, why := range aging {
		if k.aging[log] == "" {
			k.warn(log, why)
		}
	}
	k.aging = aging
}

// leads returns the groups that this process leads.
func (b *Backend) leads() (all []*localGroup) {
	b.peers.mu.Lock()
	defer b.peers.mu.Unlock()
	for _, g := range b.peers.groups {
		g.mu.Lock()
		if g.assigner != nil && g.assigner.stage == active {
			all = append(all, g)
		}
		g.mu.Unlock()
	}
	return all
}

// describe returns the settings in force, by topic and name. Topics that do not exist are left
// out.
func (b *Backend) describe(ctx context.Context, topics []topicRules) (map[string]map[string]string, error) {
	r := &describeconfigs.Request{}
	for _, t := range topics {
		var names []string
		for _, rule := range t.rules {
			names = append(names, rule.name)
		}
		r.Resources = append(r.Resources, describeconfigs.RequestResource{ResourceType: topicResource, ResourceName: t.topic, ConfigNames: names})
	}
	answer, err := b.cluster.AskAny(ctx, r)
	if err != nil {
		return nil, err
	}
	return configs(answer)
}

func configs(answer any) (map[string]map[string]string, error) {
	a, _ := answer.(*describeconfigs.Response)
	has := make(map[string]map[string]string, len(a.Resources))
	for i := range a.Resources {
		r := &a.Resources[i]
		if err := transport.ErrorOf(r.ErrorCode); errors.Is(err, backend.ErrNotFound) {
			continue
		} else if err != nil {
			return nil, fmt.Errorf("look at the settings of topic %s: %w", r.ResourceName, err)
		}
		has[r.ResourceName] = make(map[string]string, len(r.ConfigEntries))
		for _, c := range r.ConfigEntries {
			has[r.ResourceName][c.ConfigName] = c.ConfigValue
		}
	}
	return has, nil
}

// correctSettings compares the topics' current settings ("has") with the required settings, and corrects the differences.
func (b *Backend) correctSettings(ctx context.Context, topics []topicRules, has map[string]map[string]string) error {
	r := &incrementalalterconfigs.Request{}
	for _, t := range topics {
		change := incrementalalterconfigs.RequestResource{ResourceType: topicResource, ResourceName: t.topic}
		for _, rule := range t.lacks(has[t.topic]) {
			change.Configs = append(change.Configs, incrementalalterconfigs.RequestConfig{
				Name: rule.name, ConfigOperation: configSet, Value: rule.want,
			})
		}
		r.Resources = append(r.Resources, change)
	}
	return b.alter(ctx, r)
}

// alter changes the settings of topics.
func (b *Backend) alter(ctx context.Context, r *incrementalalterconfigs.Request) error {
	answer, err := b.cluster.AskController(ctx, r)
	if err != nil {
		return err
	}
	a, _ := answer.(*incrementalalterconfigs.Response)
	var errs []error
	for _, r := range a.Responses {
		if err := transport.ErrorOf(r.ErrorCode); err != nil {
			errs = append(errs, fmt.Errorf("topic %s: %s: %w", r.ResourceName, r.ErrorMessage, err))
		}
	}
	if len(errs) > 3 { // there may be thousands of similar errors
		errs = append(errs[:3], fmt.Errorf("and %d more", len(errs)-3))
	}
	return errors.Join(errs...)
}
