package sandbox

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// Hostname is the host name inside a sandbox.
const Hostname = "portolan-node"

// stageEnv is the stage of a re-executed binary. It is removed from the environment
// inside, so that a program started there can create another sandbox.
const stageEnv = "PORTOLAN_SANDBOX_STAGE"

// initPIDEnv carries InitPID from the outer stage to the inside one.
const initPIDEnv = "PORTOLAN_SANDBOX_INIT_PID"

const (
	stageInit   = "init"
	stageInside = "inside"
)

// exitSetup is the exit code if the sandbox could not be created.
const exitSetup = 125

// RunForCaller is like Run, for a command started by make. If the parent process exits for any reason, the command
// exits too and leaves nothing behind.
func RunForCaller(inside func() int) int {
	if host, err := os.Hostname(); err == nil && host != Hostname {
		if err := unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(syscall.SIGTERM), 0, 0, 0); err != nil {
			fmt.Fprintln(os.Stderr, "sandbox: set the parent-death signal:", err)
		}
	}
	return Run(inside)
}

// Run calls inside in a new, sandboxed process, and returns the exit code for the calling process. That is the
// result of inside, or 128 plus the signal that terminated it. If the sandbox cannot be created, Run prints the
// reason and returns 125. It must be the first call in main or TestMain, because code before it runs once per
// stage. It needs root.
//
// SIGINT, SIGTERM, SIGHUP and SIGQUIT to the calling process are forwarded to
// the inside. The processes there have their own process group, so a Ctrl-C
// reaches them only once, through the calling process.
func Run(inside func() int) int {
	var code int
	var err error
	switch os.Getenv(stageEnv) {
	case stageInside:
		if err := os.Unsetenv(stageEnv); err != nil {
			return reportSetupError(err)
		}
		return inside()
	case stageInit:
		code, err = runInit()
	default:
		// A fuzz worker inherits its coordinator's sandbox, and file descriptors that a new sandbox would lose.
		if slices.Contains(os.Args, "-test.fuzzworker") {
			return inside()
		}
		code, err = runOuter()
	}
	if err != nil {
		return reportSetupError(err)
	}
	return code
}

func reportSetupError(err error) int {
	fmt.Fprintln(os.Stderr, "sandbox:", err)
	return exitSetup
}

// InitPID returns the process ID that the sandbox's process 1 has outside of
// it. With it, nsenter -t PID -m -n -p -u enters the sandbox. It is ""
// outside a sandbox.
func InitPID() string { return os.Getenv(initPIDEnv) }

// runOuter starts init in new namespaces and waits for it.
func runOuter() (int, error) {
	if os.Geteuid() != 0 {
		return 0, errors.New("needs root to create namespaces: run it as root")
	}
	// The parent-death signal follows the thread that forked, not the process.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	cmd := newStageCommand(stageInit)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWPID | unix.CLONE_NEWUTS | unix.CLONE_NEWIPC,
		Pdeathsig:  syscall.SIGKILL,
		Setpgid:    true,
	}
	read, write, err := os.Pipe()
	if err != nil {
		return 0, fmt.Errorf("create a pipe: %w", err)
	}
	defer write.Close()
	cmd.ExtraFiles = []*os.File{read}
	signals := catchSignals()
	defer signal.Stop(signals)
	err = cmd.Start()
	_ = read.Close()
	if err != nil {
		return 0, fmt.Errorf("start in new namespaces: %w", err)
	}
	// Only the outer stage knows the process ID that init has outside.
	if _, err := fmt.Fprintln(write, cmd.Process.Pid); err != nil {
		return 0, fmt.Errorf("send init its process ID: %w", err)
	}
	forwardSignals(signals, cmd.Process)
	if err := cmd.Wait(); err != nil && cmd.ProcessState == nil {
		return 0, fmt.Errorf("wait for the sandbox: %w", err)
	}
	return exitCode(cmd.ProcessState.Sys().(syscall.WaitStatus)), nil
}

// runInit is process 1. It sets up the node's file system, starts the inside stage, and reaps children until that
// stage exits.
func runInit() (int, error) {
	signals := catchSignals()
	var pid string
	pipe := os.NewFile(3, "the outer stage's pipe") // the first of ExtraFiles
	if _, err := fmt.Fscanln(pipe, &pid); err != nil {
		return 0, fmt.Errorf("read init's process ID: %w", err)
	}
	_ = pipe.Close()
	if err := setUp(); err != nil {
		return 0, err
	}
	cmd := newStageCommand(stageInside)
	cmd.Env = append(cmd.Env, initPIDEnv+"="+pid)
	if err := cmd.Start(); err != nil {
		return 0, fmt.Errorf("start inside: %w", err)
	}
	forwardSignals(signals, cmd.Process)
	// cmd.Wait is not used: process 1 must reap every child, orphans too, and both
	// would compete for the same exit status.
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return 0, fmt.Errorf("wait for process %d: %w", cmd.Process.Pid, err)
		case pid == cmd.Process.Pid:
			return exitCode(status), nil
		}
	}
}

// newStageCommand returns a command that runs this program again, with its
// arguments and streams.
func newStageCommand(name string) *exec.Cmd {
	cmd := exec.Command("/proc/self/exe") //nolint:noctx // lives as long as this process; signals are forwarded
	cmd.Args = os.Args
	cmd.Env = append(os.Environ(), stageEnv+"="+name)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	return cmd
}

func catchSignals() chan os.Signal {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	return signals
}

// forwardSignals sends the received signals to the process. Its goroutine runs until the program exits.
func forwardSignals(signals <-chan os.Signal, to *os.Process) {
	go func() {
		for s := range signals {
			// The process may already have exited, which its exit code reports.
			_ = to.Signal(s)
		}
	}()
}

func exitCode(status syscall.WaitStatus) int {
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}
