package inject

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"

	"gomodules.xyz/jsonpatch/v2"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// Path is the URL path of the webhook.
const Path = "/inject"

// Webhook is the mutating admission webhook that injects sidecars.
type Webhook struct {
	// Image is the sidecar's container image.
	Image string
	// Trust publishes the keys that sidecars trust in a namespace.
	Trust func(ctx context.Context, namespace string) error
	// TLS reports whether new sidecars get a certificate. If TLS is nil, they do not.
	TLS    func(ctx context.Context) bool
	Logger *slog.Logger
}

// Handle implements admission.Handler. It denies a pod only for mistakes in the pod's own spec. Our own failures must not become denials,
// which block the pod whatever the failurePolicy.
func (w *Webhook) Handle(ctx context.Context, r admission.Request) (response admission.Response) {
	defer func() {
		if v := recover(); v != nil { // recover here to admit the pod; controller-runtime's own recovery would deny it
			response = w.failed(&r, panics.Caught(w.Logger, v, "namespace", r.Namespace, "pod", r.Name))
		}
	}()
	var was corev1.Pod
	if err := json.Unmarshal(r.Object.Raw, &was); err != nil {
		return w.failed(&r, err)
	}
	is := was.DeepCopy()
	if err := Inject(is, w.Image); err != nil {
		return admission.Denied(err.Error())
	}
	if injected := len(is.Spec.InitContainers) > len(was.Spec.InitContainers); injected && w.TLS != nil && w.TLS(ctx) {
		addCertificate(is)
	}
	patch, err := difference(&was, is)
	if err != nil {
		return w.failed(&r, err)
	}
	response = admission.Patched("", patch...)
	if is.Labels[Label] != "true" || r.DryRun != nil && *r.DryRun {
		return response
	}
	if err := w.Trust(ctx, r.Namespace); err != nil {
		// Admit the pod anyway. Its sidecar waits for the keys, and the next pod's admission tries to publish them again.
		w.Logger.Error("the keys that sidecars trust cannot be published", "namespace", r.Namespace, "error", err)
		return response.WithWarnings("Sidestep: the sidecar waits for the ConfigMap " + TrustName + ": " + err.Error())
	}
	return response
}

// failed logs err and admits the pod unchanged, with a warning.
func (w *Webhook) failed(r *admission.Request, err error) admission.Response {
	w.Logger.Error("a pod gets no sidecar", "namespace", r.Namespace, "pod", r.Name, "error", err)
	return admission.Allowed("").WithWarnings("Sidestep: the pod gets no sidecar: " + err.Error())
}

// difference returns a JSON patch between two pods. Fields unknown to our Pod type are in neither pod, so the patch leaves them alone.
func difference(was, is *corev1.Pod) ([]jsonpatch.Operation, error) {
	a, err := json.Marshal(was)
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(is)
	if err != nil {
		return nil, err
	}
	return jsonpatch.CreatePatch(a, b)
}

// Handler serves a Webhook.
func Handler(w *Webhook) http.Handler { return &admission.Webhook{Handler: w} }
