// Package routeaccess compares the access rule of a route's parent with the rules of its backends and mirrors. Only the rule of
// the pod that gets a request applies, so a route can lead around the parent's rule.
package routeaccess
