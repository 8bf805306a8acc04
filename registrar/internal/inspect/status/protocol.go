package status

import (
	"fmt"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// DeclareServiceTCP says how to declare a port of a Kubernetes Service as raw TCP.
const DeclareServiceTCP = "set appProtocol: tcp on the Service's port"

// SuggestTCPAnnotation says how to declare a port of a mesh hostname as raw TCP.
func SuggestTCPAnnotation(number uint16) string {
	return fmt.Sprintf("write %d=tcp in the server's %s", number, annotation.KeyPorts)
}
