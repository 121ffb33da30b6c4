package tunnel

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
)

// objects implements capture.Source: it returns the cluster objects that the user may read.
func (c *cluster) objects(ctx context.Context, of capture.Resource, namespace, name string) ([]map[string]any, error) {
	path := "/apis/" + of.APIVersion
	if !strings.Contains(of.APIVersion, "/") {
		path = "/api/" + of.APIVersion // the core API group
	}
	if namespace != "" {
		path += "/namespaces/" + url.PathEscape(namespace)
	}
	path += "/" + of.Plural
	if name != "" {
		one := make(map[string]any)
		err := c.Call(ctx, http.MethodGet, path+"/"+url.PathEscape(name), nil, &one)
		switch {
		case apiclient.IsStatus(err, http.StatusNotFound):
			return nil, nil
		case err != nil:
			return nil, err
		}
		return []map[string]any{one}, nil
	}
	var all []map[string]any
	for next := ""; ; { // in pages, since one answer is limited to maxAnswer
		var list struct {
			Metadata struct{ Continue string }
			Items    []map[string]any
		}
		if err := c.Call(ctx, http.MethodGet, path+"?limit=250&continue="+url.QueryEscape(next), nil, &list); err != nil {
			return nil, err
		}
		for _, o := range list.Items { // fill in apiVersion and kind, which the API server omits from list items
			o["apiVersion"], o["kind"] = of.APIVersion, of.Kind
		}
		if all, next = append(all, list.Items...), list.Metadata.Continue; next == "" {
			return all, nil
		}
	}
}
