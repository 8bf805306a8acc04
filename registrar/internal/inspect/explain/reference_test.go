package explain_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
)

// Whatever people paste is reduced to a host and a port.
func TestParseReference(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		" payments:8080\n":                                   "payments:8080",
		"http://payments":                                    "payments",
		"HTTP://payments:80/a?mail=a@b#c":                    "payments:80",
		"https://payments.shop/":                             "payments.shop:443",
		"payments:8080/charge":                               "payments:8080",
		"payments.shop.svc/charge":                           "payments.shop.svc",
		"payments/":                                          "payments",
		"dns:///payments:9090":                               "payments:9090",
		"custom://payments":                                  "payments",
		"postgresql+asyncpg://app:p@ss=@db/orders":           "db:5432",
		"jdbc:sqlserver://db:1433;user=a;password=b":         "db:1433",
		"redis://:secret@[fd00::1]/0":                        "[fd00::1]:6379",
		"app:secret@tcp(db:3306)/orders":                     "db:3306",
		"[fd00::1]":                                          "fd00::1",
		"::ffff:10.1.0.7":                                    "10.1.0.7",
		"service/web:HTTP":                                   "svc/web:http",
		"pods/web-1":                                         "pod/web-1",
		"shop/payments:8080":                                 "payments.shop:8080",
		"http://payments:8080/go?to=https://example.org:1/x": "payments:8080",
	} {
		if got, err := explain.ParseReference(text); err != nil || got.String() != want {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

// An error says what to write instead, and never quotes a password, even if the password is not escaped.
func TestParseReferenceErrors(t *testing.T) {
	t.Parallel()
	const ambiguous = "cannot find the host"
	for text, want := range map[string]string{
		"postgres://app:secret/x@db/orders": ambiguous,
		"postgres://app:x@secret#y@db":      ambiguous,
		"postgres://secret:1#x@db":          ambiguous,
		"postgres://app:/secret@db":         ambiguous,
		"host=db password=x@secret":         ambiguous,
		"Password=secret;Server=db":         ambiguous,
		"postgres://app:secret":             "not a number",
		"mongodb://app:secret@a:1,b:2/":     "several hosts",
		"http://app:secret@payments:99999":  `"payments:99999"`,
		"http://app:secret@pay!ments":       `"pay!ments" is not a hostname`,
		"deploy/payments":                   "specify its service",
		"--help":                            "not a hostname",
		strings.Repeat("a", 1<<20):          "at most 253",
	} {
		if _, err := explain.ParseReference(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.50q: got %v, want %q", text, err, want)
		}
	}
}

// A registrar reads the plugin's form of a target as the plugin did, and no result contains a password.
func FuzzReference(f *testing.F) {
	for _, seed := range []string{"a", "svc/a:b", "a/b:1", "x://a:b@[::1]:1/c@d", "a:b@tcp(c:1)/d", "p/w", "p@w#", ":0#0"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := explain.ParseReference(text); err == nil {
			again, err := explain.ParseReference(r.String())
			if r.Scheme = ""; err != nil || again != r {
				t.Errorf("%q is %+v, and then %+v (%v)", text, r, again, err)
			}
		}
		r, err := explain.ParseReference("redis://user:hunter" + text + "hunter@db/0")
		if strings.Contains(r.String(), "hunter") || err != nil && strings.Contains(err.Error(), "hunter") {
			t.Errorf("the password around %q is in %q or %v", text, r, err)
		}
		if w, ok := explain.ParseWorkload(text); ok && explain.ValidateCaller(text) == nil && strings.ContainsAny(w.Name, " /") {
			t.Errorf("%q is the workload %q", text, w)
		}
	})
}

// A workload is represented by its newest Ready pod, and never by a pod of another workload with the same labels.
func TestChoosePod(t *testing.T) {
	t.Parallel()
	var pods []corev1.Pod
	add := func(name, kind, owner string, phase corev1.PodPhase, ready corev1.ConditionStatus) {
		pods = append(pods, corev1.Pod{
			Name: name, Labels: map[string]string{"pod-template-hash": "7d9f"}, CreationTimestamp: metav1.NewTime(time.Unix(int64(len(pods)), 0)),
			OwnerReferences: []metav1.OwnerReference{{Kind: kind, Name: owner, Controller: new(true)}},
			Spec:            corev1.PodSpec{NodeName: "node1"},
			Status:          corev1.PodStatus{Phase: phase, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}},
		})
	}
	add("older", "ReplicaSet", "orders-7d9f", corev1.PodRunning, corev1.ConditionTrue)
	add("newer", "ReplicaSet", "orders-7d9f", corev1.PodRunning, corev1.ConditionTrue)
	add("unready", "ReplicaSet", "orders-7d9f", corev1.PodRunning, corev1.ConditionFalse)
	add("canary", "ReplicaSet", "orders-canary-7d9f", corev1.PodRunning, corev1.ConditionTrue)
	add("starting", "StatefulSet", "orders", corev1.PodPending, corev1.ConditionFalse)
	add("finished", "Job", "orders", corev1.PodSucceeded, corev1.ConditionFalse)
	for text, want := range map[string]string{"deployment.apps/orders": "newer", "sts/orders": "starting", "job/orders": "", "ds/orders": ""} {
		w, _ := explain.ParseWorkload(text)
		if got, err := w.ChoosePod(pods); (err != nil) != (want == "") || err == nil && got.Name != want {
			t.Errorf("%s: got %v, %v; want %q", text, got, err, want)
		}
	}
}
