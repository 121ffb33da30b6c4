package manualtest

import (
	"go/ast"
	"regexp"
	"strings"
	"testing"
)

func TestAlerts(t *testing.T) {
	const file = "config/monitoring/rules.yaml"
	code := names{}
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(file), -1) {
		code[m[1]] = file
	}
	compare(t, code, listed("monitoring.md", 0, "Alerts"))
}

var metricName = regexp.MustCompile(`^(sidestep|kn)_\w+$`)

// metricOf returns the metric that a call declares, if its name matches metricName.
func metricOf(file string, call *ast.CallExpr) (name string, labels []string) {
	args := call.Args
	if identifier(call.Fun) == "describe" && packageOf(file) == "telemetry" {
		name, args = "sidestep_subscription_"+text(file, args[0]), []ast.Expr{ast.NewIdent("bySubscription")}
	}
	for _, arg := range args {
		if s := text(file, arg); metricName.MatchString(s) {
			name = s
		}
		if value := product().values[packageOf(file)+"."+identifier(arg)]; value != nil {
			arg = value
		}
		literal, ok := arg.(*ast.CompositeLit)
		if !ok {
			continue
		}
		if field(literal, "Name") == nil {
			for _, label := range literal.Elts {
				labels = append(labels, text(file, label))
			}
			continue
		}
		name = text(file, field(literal, "Name"))
		if fixed, ok := field(literal, "ConstLabels").(*ast.CompositeLit); ok {
			for _, pair := range fixed.Elts {
				labels = append(labels, text(file, pair.(*ast.KeyValueExpr).Key))
			}
		}
	}
	return name, labels
}

// asListed writes a metric as the page does, without its prefix and the implied labels.
func asListed(name string, labels []string) string {
	list := strings.NewReplacer("namespace,channel,subscription", "subscription", "namespace,channel", "channel").Replace(strings.Join(labels, ","))
	if strings.HasPrefix(name, "kn_") { // Knative's labels are the names with an underscore
		list = regexp.MustCompile(`\w+_\w+,?`).ReplaceAllString(list, "") + "…"
	}
	return strings.TrimSuffix(strings.TrimPrefix(name, "sidestep_")+"{"+list+"}", "{}")
}

func TestMetrics(t *testing.T) {
	byType := map[string]names{"Gauges": {}, "Counters": {}, "Histograms": {}}
	add := func(file, constructor, name string, labels []string) {
		heading := "Gauges"
		if strings.Contains(constructor, "Histogram") {
			heading = "Histograms"
		} else if strings.HasSuffix(name, "_total") {
			heading = "Counters"
		}
		byType[heading][asListed(name, labels)] = file
	}
	each(".", func(file string, call *ast.CallExpr) {
		// The tables of history have the same prefix as metrics.
		if name, labels := metricOf(file, call); metricName.MatchString(name) && packageOf(file) != "historydb" {
			add(file, identifier(call.Fun), name, labels)
		}
	})
	// The sidecar prints its samples without Prometheus' client.
	values := regexp.MustCompile(`=[^,]*,?`)
	for sample, file := range literals("^colocate/sidecar/").matching(`^(sidestep_\S+) %`) {
		name, labels, _ := strings.Cut(sample, "{")
		add(file, "", name, strings.Fields(values.ReplaceAllString(labels, " ")))
	}
	for heading, code := range byType {
		t.Run(heading, func(t *testing.T) { compare(t, code, listed("monitoring.md", 0, heading)) })
	}
}
