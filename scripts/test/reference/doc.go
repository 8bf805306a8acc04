// Package reference generates the reference pages for the CRDs and the chart's values. It contains only tests.
// `make generate` rewrites the pages.
package reference
