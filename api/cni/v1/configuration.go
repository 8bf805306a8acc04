package cniv1

// Defaults of the plugin's configuration. The registrar omits these values from the configuration that it
// writes, so both must use the same defaults.
const (
	// DefaultSocket is the registrar's socket for the plugin.
	DefaultSocket = "/run/portolan/cni/cni.sock"
	// DefaultSpoolDir holds the notes that the plugin leaves when the registrar is unavailable.
	DefaultSpoolDir = "/run/portolan/spool"
	// DefaultNetnsDir holds the plugin's network namespace pins.
	DefaultNetnsDir = "/run/portolan/netns"
	// DefaultStateDir is the registrar's state directory, in which the plugin reads the files of packages protected and labeled.
	DefaultStateDir = "/var/lib/portolan"
)

// DefaultBypass returns the namespaces whose pods the plugin leaves alone if its
// configuration names none.
func DefaultBypass() []string { return []string{"kube-system", "portolan-system"} }

// The capabilities that the configuration declares, so that the runtime passes the data to
// the plugin in runtimeConfig.
const (
	// CapabilityAnnotations is for the pod's annotations.
	CapabilityAnnotations = "io.kubernetes.cri.pod-annotations"
	// CapabilityDNS is for the content of the pod's resolv.conf.
	CapabilityDNS = "dns"
)

// The keys of CNI_ARGS that name a pod.
const (
	ArgNamespace = "K8S_POD_NAMESPACE"
	ArgName      = "K8S_POD_NAME"
	ArgUID       = "K8S_POD_UID"
)

// Versions returns the versions of the CNI specification that the plugin supports.
func Versions() []string { return []string{"0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"} }
