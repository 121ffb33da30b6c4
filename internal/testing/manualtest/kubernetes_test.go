package manualtest

import (
	"go/ast"
	"maps"
	"regexp"
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestAnnotationsAndLabels(t *testing.T) {
	const key = `((?:[a-z-]+\.)?sidestep\.dev/[a-z0-9-]*)`
	code := allLiterals().matching("^" + key + "$")
	asKey := regexp.MustCompile(key + ":")
	for _, file := range files(`^(config|hack/dist/chart)/.*\.yaml$`) {
		for _, m := range asKey.FindAllStringSubmatch(read(file), -1) {
			code[m[1]] = file
		}
	}
	const prefixesAndVersions = "sidestep.dev/ sidestep.dev/join sidestep.dev/v1alpha1 messaging.sidestep.dev/v1alpha1"
	compare(t, code.without(prefixesAndVersions), listed("annotations.md", 0, "Annotations and labels").matching("^"+key))
}

type schema struct{ Properties map[string]schema }

// addFields adds the paths of the schema's leaves. Knative's references, and objects that only controllers write, count as leaves.
func (s schema) addFields(to names, prefix, file string) {
	whole := []string{"delivery.deadLetterSink", "sink.ref", "broker", "trigger", "workflow", "stream"}
	for name, inner := range s.Properties {
		if len(inner.Properties) == 0 || slices.Contains(whole, prefix+name) {
			to[prefix+name] = file
		} else {
			inner.addFields(to, prefix+name+".", file)
		}
	}
}

func TestFieldsOfResources(t *testing.T) {
	status := names{}
	for _, file := range files(`^config/100-`) {
		var crd struct {
			Spec struct {
				Names    struct{ Kind string }
				Versions []struct{ Schema map[string]schema }
			}
		}
		if err := yaml.Unmarshal([]byte(read(file)), &crd); err != nil {
			t.Fatal(file, err)
		}
		spec := names{}
		for _, version := range crd.Spec.Versions {
			root := version.Schema["openAPIV3Schema"].Properties
			root["spec"].addFields(spec, "", file)
			for name := range root["status"].Properties {
				status[name] = file
			}
		}
		compare(t, spec, listed("resources.md", 0, crd.Spec.Names.Kind))
	}
	compare(t, status, listed("resources.md", 0, "Status"))
}

// typed returns the string constants that are declared with a type of this name.
func typed(pattern, typeName string) names {
	found := names{}
	each(pattern, func(file string, v *ast.ValueSpec) {
		if identifier(v.Type) == typeName && len(v.Values) == 1 {
			found[text(file, v.Values[0])] = file
		}
	})
	return found
}

func TestConditions(t *testing.T) {
	compare(t, typed("^kube/", "ConditionType"), listed("resources.md", 0, "Conditions and reasons"))
}

// Reasons reach a status through variables and helpers. So every capitalised word in the packages that write a status or an event counts as
// a reason, unless it is listed here.
const notReasons = `Broker Channel ClusterRole ClusterRoleBinding ConfigMap CustomResourceDefinition Deployment JobSink Namespace Parallel
	Role RoleBinding Sequence Service ServiceAccount Subscription Trigger Sidestep
	Configure Deliver Reconcile Scale Allow Authorization Bearer Expect GetFailed FilterMatches RetriesKnown Enough`

func TestReasons(t *testing.T) {
	const writers = `^kube/(eventing|reconcile|serve|watch|internal/(installation|dispatcher\w+))/|^kube/api/v1alpha1/edits|^internal/trap/`
	code := literals(writers).matching(`^([A-Z]+[a-z][A-Za-z]*)$`)
	maps.Copy(code, typed("^internal/(stream|admin/capacity)/", "Reason"))
	compare(t, code.without(notReasons), listed("resources.md", 1, "Conditions and reasons", "Kubernetes events"))
}
