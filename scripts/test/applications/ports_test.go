package applications

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// portsCluster is a labeled namespace with a client.
type portsCluster struct {
	*controlplane.ControlPlane
	node   *node.Node
	client *node.Pod
}

// Declared ports that listen only some of the time are not refused.
func TestOnDemandPorts(t *testing.T) {
	c := &portsCluster{ControlPlane: controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))}
	c.LabelNamespace(t, "default", annotation.KeyServices, "true")
	c.node = nodetest.Start(t, node.Options{RegistrarFlags: c.NodeFlags(t)})
	c.client = c.AddPod(t, c.node, node.PodSpec{Name: "client", Image: imageDir(t)}, "")
	t.Run("vsftpd", func(t *testing.T) { c.checkDownloads(t, node.PodSpec{Name: "pool"}, 21110) })
	t.Run("vsftpd with the annotation", func(t *testing.T) {
		c.checkDownloads(t, node.PodSpec{Name: "annotated", Annotations: map[string]string{annotation.KeyOnDemandPorts: "21100-21102"}}, 21102)
	})
	t.Run("reopened port", c.checkReopenedPort)
}

// addServer adds a pod and a Service that both declare these ports. It waits until the first port is refused.
func (c *portsCluster) addServer(t *testing.T, spec node.PodSpec, numbers ...int32) (*node.Pod, *controlplane.Service) {
	t.Helper()
	spec.Image = imageDir(t)
	var ports []corev1.ServicePort
	p := c.AddEditedPod(t, c.node, spec, func(object *corev1.Pod) {
		for _, n := range numbers {
			object.Spec.Containers[0].Ports = append(object.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: n})
			ports = append(ports, controlplane.Port(fmt.Sprint("port-", n), n, n))
		}
	})
	s := c.CreateService(t, "default", spec.Name, corev1.ServiceSpec{Ports: ports})
	s.SetEndpoints(t, p)
	nodetest.AwaitCaptured(t, c.client, p)
	awaitDial(t, c.client, formatAddress(p, uint16(numbers[0])), syscall.ECONNREFUSED)
	return p, s
}

// checkDownloads checks that all passive downloads succeed, including the first.
func (c *portsCluster) checkDownloads(t *testing.T, spec node.PodSpec, lastPassive int32) {
	t.Helper()
	numbers := []int32{21}
	for n := int32(21100); n <= lastPassive; n++ {
		numbers = append(numbers, n)
	}
	p, s := c.addServer(t, spec, numbers...)
	nodetest.CountArrivals(t, p)
	files := filepath.Dir(createFile(t, p, "file", "content"))
	startProgram(t, p, "vsftpd", createFile(t, p, "vsftpd.conf", fmt.Sprintf(`listen=YES
run_as_launching_user=YES
seccomp_sandbox=NO
anonymous_enable=YES
ftp_username=nobody
secure_chroot_dir=/
anon_root=%s
pasv_min_port=21100
pasv_max_port=%d
`, files, lastPassive)))
	for _, address := range []string{formatAddress(p, 21), s.Address(21)} {
		awaitDial(t, c.client, address, nil)
		out := runProgram(t, c.client, "sh", "-c", `for i in $(seq 20); do curl -sS "$0" 2>&1 || true; done`, "ftp://"+address+"/file")
		if got := strings.Count(out, "content"); got != 20 {
			t.Errorf("%d of 20 downloads from %s: %s", got, address, out)
		}
	}
	nodetest.WantOnlyMesh(t, p)
	for _, address := range []string{formatAddress(p, 21100), s.Address(21100)} {
		(&diagnosedShop{node: c.node}).awaitCommand(t, "explain default/client "+address, 1, "normal only if the application opens it on demand")
	}
}

// checkReopenedPort checks that a port is no longer refused once it has closed twice.
func (c *portsCluster) checkReopenedPort(t *testing.T) {
	t.Helper()
	// Each marker port opens once. When the client can connect to it, the mesh has seen all earlier changes.
	numbers := []int32{6000}
	for i := range int32(12) {
		numbers = append(numbers, 5000+2*i)
	}
	p, _ := c.addServer(t, node.PodSpec{Name: "reopened"}, numbers...)
	listen := func(number int32) net.Listener {
		return (&netnstest.Namespace{Path: p.Netns}).Listen(t, net.ListenConfig{}, "tcp4", formatAddress(p, uint16(number)))
	}
	awaitPoll := func() {
		numbers = numbers[1:]
		listen(numbers[0])
		awaitDial(t, c.client, formatAddress(p, uint16(numbers[0])), nil)
	}
	for losses := range 6 {
		l := listen(6000)
		if losses < 2 {
			awaitDial(t, c.client, l.Addr().String(), nil)
		} else if err := dialOnce(t, c.client, l.Addr().String()); err != nil {
			t.Errorf("after the port has closed %d times: %v", losses, err)
		}
		awaitPoll()
		_ = l.Close()
		awaitPoll()
		if losses == 0 {
			awaitDial(t, c.client, l.Addr().String(), syscall.ECONNREFUSED)
		}
	}
}

func dialOnce(t *testing.T, from *node.Pod, address string) error {
	t.Helper()
	conn, err := node.Dial(t.Context(), from.Netns, "tcp", address)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// awaitDial waits until a connection attempt has this result.
func awaitDial(t *testing.T, from *node.Pod, address string, want error) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if err := dialOnce(t, from, address); !errors.Is(err, want) {
			return fmt.Sprintf("connecting from %s to %s: %v, want %v", from.Spec.Name, address, err, want)
		}
		return ""
	})
}
