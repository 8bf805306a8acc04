package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/module"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// validationTimeout stops a program that is not Envoy, and does not exit.
const validationTimeout = time.Minute

// checkEnvoy lets an Envoy validate the bootstrap, which loads the module. On a Kubernetes node it has nothing to test,
// because Envoy and the module's directory exist only in the data plane's pod.
func (c *preConfig) checkEnvoy(ctx context.Context) check.Result {
	const name = "Envoy"
	envoy := c.envoy
	if envoy == "" {
		self, err := os.Executable()
		if err == nil {
			envoy, err = exec.LookPath(filepath.Join(filepath.Dir(self), "envoy"))
		}
		if err != nil {
			return check.NewUntested(name, "no envoy is next to this binary, and --envoy is not set")
		}
	}
	out, err := validateBootstrap(ctx, envoy, c.moduleDir)
	if _, hasExited := errors.AsType[*exec.ExitError](err); hasExited {
		return check.Result{Name: name, Problems: []check.Finding{check.DescribeEnvoyExit(envoy, out)}}
	}
	return check.Result{Name: name, Problems: check.DescribeErrors(err)}
}

// validateBootstrap returns Envoy's output. It writes the files to the file system of moduleDir, and leaves nothing behind.
func validateBootstrap(ctx context.Context, envoy, moduleDir string) (string, error) {
	parent, err := findExistingAncestor(moduleDir)
	if err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(parent, ".portolan-check")
	if err != nil {
		return "", fmt.Errorf("cannot write Envoy's module: %w", err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	params := resource.BootstrapParams{
		NodeID: "check", Cluster: flags.DefaultDomain, XDSSocket: flags.DefaultXDSSocket, AdminSocket: flags.DefaultEnvoyAdmin,
		ModulePath: filepath.Join(dir, filepath.Base(resource.DefaultModulePath)),
	}
	if err := module.Write(params.ModulePath); errors.Is(err, module.ErrNoExec) {
		return "", fmt.Errorf("no module can be loaded from %s, because %w: %w", moduleDir, module.ErrNoExec, model.Fix(noExecFix))
	} else if err != nil {
		return "", err
	}
	config, err := resource.Bootstrap(params)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, validationTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, envoy, "--mode", "validate", "--log-level", "critical", "--config-yaml", string(config)) //nolint:gosec // the user names the binary
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		return string(out), fmt.Errorf("cannot run Envoy: %w", err)
	}
	return string(out), nil
}

func findExistingAncestor(path string) (string, error) {
	path, err := filepath.Abs(path)
	for err == nil {
		if _, statErr := os.Stat(path); !errors.Is(statErr, fs.ErrNotExist) {
			break
		}
		path = filepath.Dir(path)
	}
	return path, err
}
