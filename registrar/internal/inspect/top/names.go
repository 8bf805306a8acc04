package top

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// chooseNames returns the value of Query.names.
func (m *Monitor) chooseNames(q Query) *reading.Names {
	if q.KeepsAccounts {
		return nil
	}
	return m.names
}

// addNames adds the workloads behind a row's service, and the identities that a rule needs to admit its caller.
func (m *Monitor) addNames(row Row, key traffic.Flow) Row {
	row.hasOtherName = m.names.FindOtherName(key.Service) != ""
	for _, workload := range m.names.ListWorkloads(key.Service) {
		_, name := splitKey(workload)
		row.workloads = append(row.workloads, name)
	}
	if slices.ContainsFunc(row.Refusals, func(r Reason) bool { return r.Reason == outcome.ReasonNotAllowed }) {
		row.identities = m.names.ListIdentities(key.Caller)
	}
	return row
}

// hasOtherWorkloads reports whether the only workload of a service in the table has another name as a caller and in keys.
func (r Report) hasOtherWorkloads() bool {
	return slices.ContainsFunc(r.selectRows(), func(row Row) bool { return row.hasOtherName })
}

// SelectPods returns the query for the services that lead to the pods, and for the calls to their addresses. The pods are
// given as namespace/name. ok is false if no row belongs to them.
func (m *Monitor) SelectPods(q Query, pods []string) (_ Query, ok bool) {
	var keys []string
	q.names = m.chooseNames(q)
	for _, s := range m.mesh.Services {
		if slices.ContainsFunc(s.Pods, func(p reading.Pod) bool { return slices.Contains(pods, p.Name) }) {
			keys = append(keys, s.Key)
		}
	}
	byPod := m.mesh.IndexReportedNames()
	flows, _ := m.mesh.ListCalls()
	for _, f := range flows {
		name := m.names.RenameServer(f.Flow)
		// A service can have the name of pods that it does not select.
		if (m.byHost[f.Service] == nil || name != f.Service) && slices.ContainsFunc(pods, func(pod string) bool { return byPod[pod] == name }) {
			keys = append(keys, q.names.RenameServer(f.Flow))
		}
	}
	for _, key := range slices.Backward(keys) {
		q.Namespace, q.Service = splitKey(key)
		q.others += " " + q.Service
	}
	return q, len(keys) > 0
}
