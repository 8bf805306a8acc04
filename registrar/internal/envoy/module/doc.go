// Package module embeds Envoy's dynamic module, and writes it to a file that Envoy can load.
//
// The source is in registrar/module. `make module` builds the libraries in this directory, which are committed so that
// building the registrar needs only Go.
package module
