// Command replicas measures whether events wait while a pod is free, and prints a Markdown table. It needs hack/cluster with
// Sidestep and the in-memory channel. The client and the steps are pods that run this program, on one node with one clock.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/url"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

const in = cluster.Namespace(namespace)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var p part
	only := flag.String("trials", "growth,uneven,rolling,chains", "run the trials whose names begin with one of these `PREFIXES`")
	last := flag.Duration("time", 40*time.Second, "send events for this `TIME` in each trial; growth needs 20s")
	loader := flag.String("load", "../cluster load", "`PROGRAM` that puts an image into the cluster, given NAME=PROGRAM")
	flag.StringVar(&p.listen, "listen", "", "be a pod at this `ADDRESS` (the program starts itself so in the cluster)")
	flag.StringVar(&p.role, "role", "", "the pod's `ROLE`: client, first, parallel, single or broken")
	flag.IntVar(&p.slowdown, "slowdown", 1, "the pod's work takes this many `TIMES` as long")
	flag.Parse()
	var err error
	if p.listen != "" {
		err = p.serve(ctx)
	} else if err = cluster.Load(ctx, *loader, image); err == nil {
		err = errors.Join(measure(ctx, strings.Split(*only, ","), *last), in.Delete(context.WithoutCancel(ctx), false))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "replicas:", err)
		os.Exit(1)
	}
}

type trial struct {
	name, objects string
	load          load
	meanwhile     string // arguments of a kubectl command that runs an eighth of the way through the trial
	judge         func(ctx context.Context, t *trial, all []call) (string, error)
}

func trials() (all []trial) {
	for _, way := range []string{"in-memory", "sidestep", "per-pod"} {
		annotation := ""
		step := func(name, role string, replicas int) string {
			return deployment(name, name, replicas, container(role, 8080, 1), "") + service(name, name, 8080, annotation) + sequence(name, way == "in-memory", name)
		}
		growth, uneven, rolling := "growth-"+way, "uneven-"+way, "rolling-"+way
		if way == "per-pod" {
			annotation = `sidestep.dev/max-in-flight-per-pod: "1"`
		} else {
			all = append(all, trial{growth, step(growth, "parallel", 2), load{Rate: 100, Work: 50 * time.Millisecond}, "scale --replicas=8 deploy/" + growth, shares})
		}
		objects := step(rolling, "parallel", 3) + deployment(rolling+"-broken", rolling, 1, container("broken", 8080, 1), "")
		all = append(all, trial{uneven, step(uneven, "single", 4), load{Rate: 16, Work: 200 * time.Millisecond}, "", besideOneQueue},
			trial{rolling, objects, load{Rate: 50, Work: 20 * time.Millisecond}, "rollout restart deploy/" + rolling, failures})
	}
	// A sidecar hands an event over when the next step is at its limit. With a limit of 64, calls queue inside the step instead.
	for size, l := range map[string]load{"1k": {Rate: 20, Work: 100 * time.Millisecond}, "16m": {Rate: 1, Work: 2 * time.Second, Bytes: 16 << 20}} {
		for way, calls := range map[string]int{"handing-over": 1, "staying": 64} {
			name, first := "chains-"+size+"-"+way, container("first", 8081, 1)
			all = append(all, trial{name, deployment(name, name, 3, first+container("single", 8080, 1), sidecar(calls)) +
				deployment(name+"-slow", name, 1, first+container("single", 8080, 4), sidecar(calls)) +
				service(name+"-1", name, 8081, "") + service(name+"-2", name, 8080, "") + sequence(name, false, name+"-1", name+"-2"), l, "", nil})
		}
	}
	slices.SortFunc(all, func(a, b trial) int { return cmp.Compare(b.name, a.name) })
	return all
}

func measure(ctx context.Context, only []string, last time.Duration) error {
	base := fmt.Sprintf("---\n{apiVersion: v1, kind: Namespace, metadata: {name: %s}}\n---\n"+
		"{apiVersion: v1, kind: ConfigMap, metadata: {name: sidestep-trust, namespace: %[1]s}}\n", namespace) +
		deployment("client", "client", 1, container("client", 8080, 1), "") + service("client", "client", 8080, "")
	if err := cmp.Or(in.Delete(ctx, true), in.Apply(ctx, base, "--for=condition=Available deploy/client")); err != nil {
		return err
	}
	fmt.Println("| trial | events | missing | median | 99th percentile | calls of each pod | |\n|---|---:|---:|---:|---:|---|---|")
	for _, t := range trials() {
		if t.load.Last = last; slices.ContainsFunc(only, func(prefix string) bool { return strings.HasPrefix(t.name, prefix) }) {
			if err := t.run(ctx); err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
		}
	}
	return nil
}

func (t *trial) run(ctx context.Context) (err error) {
	if err := in.Apply(ctx, t.objects, "--for=condition=Available deploy --all", "--for=condition=Ready sequence/"+t.name); err != nil {
		return err
	}
	time.Sleep(5 * time.Second) // wait for the last pod, handshakes and leases
	if t.load.To, err = in.Address(ctx, "sequence", t.name); err != nil {
		return err
	}
	t.load.Bytes = cmp.Or(t.load.Bytes, 1024)
	changed := make(chan error, 1)
	time.AfterFunc(t.load.Last/8, func() {
		if t.meanwhile != "" {
			changed <- in.Kubectl(ctx, nil, strings.Fields(t.meanwhile)...)
		}
		close(changed)
	})
	var all []call
	text, _ := json.Marshal(t.load)
	if err := cmp.Or(in.Ask(ctx, "client", "run?load="+url.QueryEscape(string(text)), &all), <-changed); err != nil {
		return err
	}
	took, sent, byPod, verdict := latencies(all), len(t.load.jobs()), map[string]int{}, ""
	for _, c := range all {
		byPod[c.Pod]++
	}
	if t.judge != nil {
		verdict, err = t.judge(ctx, t, all)
	}
	fmt.Printf("| %s | %d | %d | %.2f s | %.2f s | %v | %s |\n",
		t.name, sent, sent-len(took), stats.Quantile(took, 0.5), stats.Quantile(took, 0.99), slices.Sorted(maps.Values(byPod)), verdict)
	return cmp.Or(err, in.Kubectl(ctx, nil, "delete", "sequence,deploy,service", "--selector=trial=true"))
}

// latencies returns the sorted seconds from when each event was due until its work was done.
func latencies(all []call) []float64 {
	byEvent := map[int64]float64{}
	for _, c := range slices.Backward(all) {
		if !c.Failed {
			byEvent[c.Due.UnixNano()] = c.Ended.Sub(c.Due).Seconds()
		}
	}
	return slices.Sorted(maps.Values(byEvent))
}

func besideOneQueue(_ context.Context, t *trial, all []call) (string, error) {
	var took []float64
	free := make([]time.Duration, 4)
	for _, j := range t.load.jobs() {
		free[0] = max(free[0], j.at) + j.work
		took = append(took, (free[0] - j.at).Seconds())
		slices.Sort(free)
	}
	slices.Sort(took)
	best := stats.Quantile(took, 0.99)
	return fmt.Sprintf("%.2f times the %.2f s of a shared queue", stats.Quantile(latencies(all), 0.99)/best, best), nil
}

func failures(_ context.Context, _ *trial, all []call) (string, error) {
	failed := slices.DeleteFunc(slices.Clone(all), func(c call) bool { return !c.Failed })
	return fmt.Sprintf("the broken pod got %.1f %%", 100*float64(len(failed))/float64(len(all))), nil
}

// shares finds the pod with the smallest share of calls. Each pod is measured from 5 s to 20 s after it became ready.
func shares(ctx context.Context, t *trial, all []call) (string, error) {
	var out strings.Builder
	err := in.Kubectl(ctx, &out, "get", "pods", "--selector=app="+t.name,
		`--output=jsonpath={range .items[*]}{.metadata.name}={.status.conditions[?(@.type=="Ready")].lastTransitionTime} {end}`)
	pods, least := strings.Fields(out.String()), 1.0
	for _, line := range pods {
		pod, text, _ := strings.Cut(line, "=")
		ready, bad := time.Parse(time.RFC3339, text)
		var own, total float64
		for _, c := range all {
			if age := c.Ended.Sub(ready); age >= 5*time.Second && age < 20*time.Second {
				if total++; c.Pod == pod {
					own++
				}
			}
		}
		if err = cmp.Or(err, bad); total > 0 { // one of the first two pods may have been ready long before the load began
			least = min(least, own/total*float64(len(pods)))
		}
	}
	return fmt.Sprintf("5 s after it is ready, each pod has %.2f of its share or more", least), err
}
