package manifest

import (
	"cmp"
	"maps"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/sequence"
)

// LoadCapture is like Load for a capture file, which holds an event together with its flow. name and data are the file's name and
// content. It adapts the flow to this machine:
//
//   - An object in one of the files at paths replaces the object of the same name in the capture.
//   - A step that has no address in the files gets its cluster address. The caller must make sure
//     that nothing is called there against the user's will.
//   - Settings in the files are ignored in favour of the defaults, because they name the brokers and stores of the original
//     installation.
func LoadCapture(name string, data []byte, paths []string) (*Set, error) {
	return Loader{}.LoadCapture(name, data, paths)
}

// LoadCapture is like the package-level LoadCapture, but applies the options in o.
func (o Loader) LoadCapture(name string, data []byte, paths []string) (*Set, error) {
	files := o.Snapshot(paths)
	l := files.loading
	l.set.captured = true
	files.decode()
	l.replaced = maps.Clone(l.declared)
	l.read(name, data)
	l.set.Config = defaultConfig()
	return l.finish()
}

// isReplaced reports whether another file has an object with the same kind, namespace and name as the document.
func (d *document) isReplaced(root value) bool {
	if len(d.load.replaced) == 0 {
		return false
	}
	namespace := ""
	root.within("metadata", func(meta value) {
		meta.within("namespace", func(v value) { namespace = v.node.Value })
	})
	_, replaced := d.load.replaced[objectKey{d.kind, cmp.Or(namespace, "default"), nameOf(root)}]
	return replaced
}

// clusterAddress returns the address that a Ref has on a cluster.
func clusterAddress(r *sequence.Ref, namespace string) string {
	return "http://" + r.Name + "." + cmp.Or(r.Namespace, namespace) + ".svc.cluster.local"
}

// Objects reads the files at paths, and returns the objects that make up their flows, including the steps' Services. Each is an
// unstructured map with the fields as written, like an object from the Kubernetes API.
func Objects(paths []string) ([]map[string]any, error) { return Loader{}.Objects(paths) }

// Objects is like the package-level Objects, but applies the options in o.
func (o Loader) Objects(paths []string) ([]map[string]any, error) {
	files := o.Snapshot(paths)
	l := files.loading
	var all []map[string]any
	l.keep = func(n *yaml.Node) {
		var o map[string]any
		if n.Decode(&o) == nil { // l.finish reports an object that cannot be decoded
			all = append(all, o)
		}
	}
	files.decode()
	if _, err := l.finish(); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(all, func(o map[string]any) bool { return o["kind"] == configMapKind || o["kind"] == localPodKind }), nil
}
