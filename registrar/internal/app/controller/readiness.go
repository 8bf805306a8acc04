package controller

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/metadata"

	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
)

// readinessTimeout is below the timeout of the readiness probe, so that a failure is logged with its cause.
const readinessTimeout = 4 * time.Second

// newReadinessHandler returns a handler whose /readyz succeeds if the API server lets this process list nodes. The controller uses
// the pod network, so a default deny can cut it off, and it could not report that through the API.
func newReadinessHandler(objects metadata.Interface, log *slog.Logger) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), readinessTimeout)
		defer cancel()
		if _, err := objects.Resource(corev1.SchemeGroupVersion.WithResource("nodes")).List(ctx, metav1.ListOptions{Limit: 1}); err != nil {
			log.Warn("cannot use the API server", "error", err, "hint", "allow this pod's egress to the API server in all network policies")
			process.WriteText(w, http.StatusServiceUnavailable, "cannot use the API server")
			return
		}
		process.WriteText(w, http.StatusOK, "ok")
	})
	return mux
}
