// Package workflows tests that the files in .github agree with the Makefile, .ci/run and the Go modules, and tests the
// scripts that run the steps of .ci/run, stress a test and install Debian packages. make lint checks the workflows' syntax.
package workflows
