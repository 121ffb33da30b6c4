package serve

import (
	"os"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/history/historydb"
	"github.com/sidestep-dev/sidestep/internal/history/runhistory"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/with/postgres"
)

// openHistory sets up the run history database without blocking.
func (p *process) openHistory() {
	p.history = &runhistory.Keeper{
		Default: historydb.NewClient(p.History, p.HistoryCertificates), Postgres: postgres.Open, Secrets: p.mirror.Keep, Logger: p.Logger,
	}
	p.useHistory()
	p.history.Register(p.registry)
}

// useHistory applies the controller's history settings, so that either all dispatchers record to the same database or none does.
func (p *process) useHistory() {
	state := new(corev1.ConfigMap)
	// Ignore the error, which can only be NotFound. state then stays empty, which turns history off.
	_ = p.cache.Get(p.work, types.NamespacedName{Namespace: p.Namespace, Name: clusterbackends.StateName}, state)
	config, off := &p.resources.now().Config, clusterbackends.HistoryOff(state)
	if _, err := os.Stat(p.HistoryCertificates); err != nil && off == "" && config.RunHistory.Postgres.URL == "" {
		off = "this dispatcher does not mount the Secret sidestep-history: apply the whole install file"
	}
	p.history.Use(config, off)
}
