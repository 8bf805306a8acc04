package check

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// AccountUse lists the ServiceAccounts of this mesh that one entry of a service's rule, dry run, rate limit or fault names.
type AccountUse struct {
	Service string        `json:"service"`
	Origin  access.Origin `json:"origin"`
	// Accounts have the form ns/<namespace>/sa/<name or *>.
	Accounts []string `json:"accounts"`
	// Refused are the identities that the port has recently refused, and that the entry still refuses entirely.
	Refused []string `json:"refused,omitempty"`
}

// listAccountUses describes a service's entries. refused has the refused identities by port.
func listAccountUses(s audit.Service, refused map[uint16][]string, trustDomain string) (uses []AccountUse) {
	for _, r := range s.Rules {
		for i, e := range slices.Concat(r.Rule, r.DryRun) {
			use := AccountUse{Service: s.String(), Origin: e.Origin, Accounts: listAccounts(e, trustDomain)}
			for _, p := range s.Ports {
				if i < len(r.Rule) && r.Rule.Find(p.Number).Port == e.Port {
					use.Refused = append(use.Refused, refused[p.Number]...)
				}
			}
			if len(use.Accounts) > 0 {
				uses = append(uses, use)
			}
		}
	}
	return uses
}

// listAccounts returns the ServiceAccounts of this mesh that any of a port's entries names.
func listAccounts(e access.Entry, trustDomain string) (accounts []string) {
	for _, r := range e.ListRequests() {
		for _, identity := range r.Callers.Identities {
			if word := (access.Caller{ID: string(identity)}).Format(trustDomain); strings.HasPrefix(word, "ns/") && !slices.Contains(accounts, word) {
				accounts = append(accounts, word)
			}
		}
	}
	return accounts
}

// verifyAccounts replaces the result's Accounts with a finding for each one that does not exist. That is only a warning
// until the entry refuses a caller, because a rule may precede its caller's deployment. Registrars may not read
// ServiceAccounts, so the kubectl plugin does this.
func verifyAccounts(ctx context.Context, cluster *kubectl.Cluster, c Result) Result {
	uses := c.Accounts
	if c.Accounts = nil; len(uses) == 0 {
		return c
	}
	exists := map[string]bool{}
	if err := cluster.VisitServiceAccounts(ctx, func(namespace, name string) {
		exists["ns/"+namespace+"/sa/"+name], exists["ns/"+namespace+"/sa/*"] = true, true
	}); err != nil {
		c.Warnings = append(c.Warnings, describeUnchecked(" for misspelled callers, because the ServiceAccounts cannot be listed", err))
		return c
	}
	if e := c.Evidence; e != nil {
		mayExist := func(caller string) bool { return exists[caller] || !strings.HasPrefix(caller, "ns/") }
		// Such a note would advise admitting callers that have been deleted.
		e.Causes = slices.DeleteFunc(e.Causes, func(cause diagnosis.Cause) bool {
			return cause.Severity == diagnosis.Note && !slices.ContainsFunc(cause.Callers, mayExist)
		})
		c.Refused = slices.DeleteFunc(c.Refused, func(call RefusedCall) bool { return !mayExist(call.formatCaller()) })
	}
	refused := map[string][]string{} // by finding
	for _, use := range uses {
		verb := "names"
		if annotation.IsAccessKey(use.Origin.Key) {
			verb = "admits"
		}
		for _, account := range use.Accounts {
			if !exists[account] {
				message := fmt.Sprintf("%s: %s %s %s, but no such ServiceAccount exists", use.Service, use.Origin, verb, account)
				refused[message] = append(refused[message], use.Refused...)
			}
		}
	}
	var problems, warnings []Finding
	for _, message := range slices.Sorted(maps.Keys(refused)) {
		if callers := sortDistinct(refused[message]); len(callers) > 0 {
			problems = append(problems, Finding{Cause: message + ", and the entry refuses the recent calls of " + text.JoinNames(callers), Fix: "correct the name, or remove it"})
		} else {
			warnings = append(warnings, Finding{Cause: message, Fix: "correct the name, or create the ServiceAccount"})
		}
	}
	c.Problems, c.Warnings = append(c.Problems, limitLines(problems)...), append(c.Warnings, limitLines(warnings)...)
	return c
}
