// Package chart installs the Helm chart in a separate lab, as a user does: with the commands of README.md and docs, in a
// directory outside the checkout. It contains only tests.
//
// `make test-chart` uses the chart and the image of the working tree. `make test-release` sets RELEASE to bin/release,
// and all tests but TestWithoutRegistry then use only those artifacts.
package chart
