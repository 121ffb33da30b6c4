package monitoring

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"go.yaml.in/yaml/v3"
)

const files = "../../config/monitoring"

// query is a PromQL expression from an alert rule or a dashboard panel.
type query struct {
	where, expr string
	// shows means that the query must return data on a healthy system. It is false for alerts.
	shows bool
}

func read(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(files, name))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// alerts parses the alert rules as Prometheus does, and returns their queries.
func alerts(t *testing.T) (all []query) {
	t.Helper()
	var object struct{ Spec yaml.Node }
	if err := yaml.Unmarshal(read(t, "rules.yaml"), &object); err != nil {
		t.Fatal(err)
	}
	spec, err := yaml.Marshal(&object.Spec)
	if err != nil {
		t.Fatal(err)
	}
	groups, errs := rulefmt.Parse(spec, false, model.UTF8Validation, parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler))
	for _, err := range errs {
		t.Error(err)
	}
	if groups == nil {
		t.FailNow()
	}
	for _, g := range groups.Groups {
		for _, r := range g.Rules {
			if r.Annotations["action"] == "" || r.Annotations["summary"] == "" || r.Labels["severity"] == "" {
				t.Errorf("%s does not say what is wrong, how bad that is, and what to do", r.Alert)
			}
			all = append(all, query{where: r.Alert, expr: r.Expr})
		}
	}
	return all
}

// panels returns the dashboard's queries, with its variables set to their defaults.
func panels(t *testing.T) (all []query) {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(read(t, "dashboard.json"), &dashboard); err != nil {
		t.Fatal(err)
	}
	variables := strings.NewReplacer("$__rate_interval", "5m", "$__range", "1h", "$namespace", ".*", "$channel", ".*")
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			all = append(all, query{where: p.Title, expr: variables.Replace(target.Expr), shows: true})
		}
	}
	return all
}

// scalers returns the ScaledObject's queries, adapted to a step of the test's flow.
func scalers(t *testing.T) []query {
	t.Helper()
	var object struct {
		Spec struct {
			Triggers []struct {
				Metadata struct{ Query string }
			}
		}
	}
	if err := yaml.Unmarshal(read(t, "keda/scaledobject.yaml"), &object); err != nil {
		t.Fatal(err)
	}
	var all []query
	for _, trigger := range object.Spec.Triggers {
		all = append(all, query{where: "ScaledObject", expr: trigger.Metadata.Query, shows: true})
	}
	return all
}

// Every metric and label in a query must exist, and every panel must have data.
func TestQueriesFitWhatADispatcherTells(t *testing.T) {
	s := observe(t)
	// Declare this metric by hand, because the controller exports it, not the dispatcher. It is tested in kube/internal/installation.
	s.labels["sidestep_unowned_records"] = map[string]bool{"__name__": true, "namespace": true, "channel": true}
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, EnableAtModifier: true, Parser: parser.NewParser(parser.Options{})})
	defer engine.Close()
	for _, q := range append(append(alerts(t), panels(t)...), scalers(t)...) {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(q.expr)
		if err != nil {
			t.Errorf("%s: %v", q.where, err)
			continue
		}
		for _, problem := range s.unknown(expr) {
			t.Errorf("%s: %s", q.where, problem)
		}
		run, err := engine.NewInstantQuery(t.Context(), s, nil, q.expr, s.now)
		if err != nil {
			t.Errorf("%s: %v", q.where, err)
			continue
		}
		result := run.Exec(context.Background())
		if vector, err := result.Vector(); err != nil || q.shows && len(vector) == 0 {
			t.Errorf("%s: %s has the result %v, %v", q.where, q.expr, vector, err)
		}
		run.Close()
	}
}

// unknown returns the metrics and labels in expr that the dispatcher does not export.
func (s *series) unknown(expr parser.Expr) (problems []string) {
	parser.Inspect(expr, func(n parser.Node, path []parser.Node) error {
		switch n := n.(type) {
		case *parser.VectorSelector:
			known := s.labels[n.Name]
			if known == nil {
				problems = append(problems, "there is no metric "+n.Name)
				return nil
			}
			for _, m := range n.LabelMatchers {
				if !known[m.Name] {
					problems = append(problems, n.Name+" has no label "+m.Name)
				}
			}
		case *parser.AggregateExpr:
			for _, metric := range selectors(n.Expr) {
				for _, label := range n.Grouping {
					if known := s.labels[metric]; known != nil && !known[label] {
						problems = append(problems, metric+" has no label "+label)
					}
				}
			}
		}
		return nil
	})
	return problems
}

func selectors(expr parser.Expr) (names []string) {
	parser.Inspect(expr, func(n parser.Node, _ []parser.Node) error {
		if v, ok := n.(*parser.VectorSelector); ok {
			names = append(names, v.Name)
		}
		return nil
	})
	return names
}

// The commands that alerts recommend must exist exactly as written.
func TestActionsNameCommandsThatExist(t *testing.T) {
	known := regexp.MustCompile(`^(flows|events|why|dead (list|show|redrive|drop)|pause|resume|removed)\b`)
	for _, m := range regexp.MustCompile(`kubectl sidestep ([^"]*)"`).FindAllStringSubmatch(string(read(t, "rules.yaml")), -1) {
		if !known.MatchString(m[1]) {
			t.Errorf("there is no command sidestep %s", m[1])
		}
	}
}
