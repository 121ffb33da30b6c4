package tunnel

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/internal/admin/adopt"
	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
)

// Read implements command.Program.ReadCluster. Unlike Connect, it needs no dispatcher and no token.
func Read(c command.Cluster) (_ adopt.Source, namespace string, _ error) { return open(c) }

// List implements adopt.Source.
func (c *cluster) List(ctx context.Context, of capture.Resource, namespace string) ([]map[string]any, error) {
	all, err := c.objects(ctx, of, namespace, "")
	if apiclient.IsStatus(err, http.StatusNotFound) {
		return nil, nil
	}
	return all, err
}

// EventSources implements adopt.Source. It asks the discovery API, which every user may read, unlike the CRDs.
func (c *cluster) EventSources(ctx context.Context) (kinds []capture.Resource, _ error) {
	var groups metav1.APIGroupList
	if err := c.Call(ctx, http.MethodGet, "/apis", nil, &groups); err != nil {
		return nil, fmt.Errorf("list the kinds of sources: %w", err)
	}
	for _, g := range groups.Groups {
		if !strings.HasPrefix(g.Name, "sources.") {
			continue
		}
		seen := len(kinds)
		for _, v := range g.Versions {
			var list metav1.APIResourceList
			if err := c.Call(ctx, http.MethodGet, "/apis/"+url.PathEscape(g.Name)+"/"+url.PathEscape(v.Version), nil, &list); err != nil {
				return kinds, fmt.Errorf("list the kinds of %s: %w", v.GroupVersion, err)
			}
			for _, r := range list.APIResources {
				if !strings.Contains(r.Name, "/") && !slices.ContainsFunc(kinds[seen:], func(k capture.Resource) bool { return k.Kind == r.Kind }) {
					kinds = append(kinds, capture.Resource{APIVersion: v.GroupVersion, Kind: r.Kind, Plural: r.Name})
				}
			}
		}
	}
	return kinds, nil
}
