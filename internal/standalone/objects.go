package standalone

import (
	"encoding/json"
	"net/http"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
)

// objects serves the objects in the files as JSON Lines. It reads the files on each request, to keep nothing in memory.
func (p *process) objects(w http.ResponseWriter, _ *http.Request) {
	all, err := p.Loader().Objects(p.Paths)
	if err != nil {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusServiceUnavailable)
		_ = json.NewEncoder(w).Encode(adminapi.Error{Text: err.Error()}) // fails only if the client has disconnected
		return
	}
	w.Header().Set("Content-Type", "application/jsonl")
	lines := json.NewEncoder(w)
	for _, o := range all {
		if lines.Encode(capture.Plain(o)) != nil {
			return // the client has disconnected
		}
	}
}
