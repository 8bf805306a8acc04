package diagnosis

import "slices"

// The unsuccessful calls of an application explain its errors only if the numbers fit. The samples of two nodes
// cover different times, and one request can make many calls.
const (
	maxErrorsPerCall = 4
	maxCallsPerError = 20
)

// linkSymptoms links each row of application errors with the row that probably causes them. The rows are sorted.
func linkSymptoms(rows []Row, backends map[Port][]Backend, isUntimed bool) {
	byCaller := map[string][]int{}
	for i, r := range rows {
		for caller := range r.Callers {
			byCaller[caller] = append(byCaller[caller], i)
		}
	}
	parents, children := map[int]int{}, map[int][]int{}
	for i, r := range rows {
		if r.Kind != Application || r.Severity == Ended {
			continue
		}
		calls := countOwnCalls(rows, byCaller, backends[r.Port])
		best := -1
		for j, n := range calls {
			if isUntimed && r.IsListed && rows[j].Severity == Ended { // the errors continue
				continue
			}
			if rows[j].mayCause(r, n) && !isBelow(parents, j, i) && (best < 0 || n > calls[best] || n == calls[best] && j < best) {
				best = j
			}
		}
		if best >= 0 {
			parents[i] = best
			children[best] = append(children[best], i)
		}
	}
	for i := range rows {
		if _, isSymptom := parents[i]; isSymptom {
			continue
		}
		for queue := slices.Clone(children[i]); len(queue) > 0; queue = append(queue[1:], children[queue[0]]...) {
			rows[i].addSymptom(&rows[queue[0]])
		}
	}
}

// mayCause reports whether n of the row's calls fit an application's errors in number and in time.
func (r Row) mayCause(errors Row, n uint64) bool {
	hasOutlasted := r.age-errors.age > currentWindow || r.Severity == Ended && errors.age == 0 && r.age > 0
	return !hasOutlasted && n*maxErrorsPerCall >= errors.Affected && n <= errors.Affected*maxCallsPerError
}

// countOwnCalls returns how many calls of a port's backends each row has affected, by the row's index.
func countOwnCalls(rows []Row, byCaller map[string][]int, backends []Backend) map[int]uint64 {
	calls, seen := map[int]uint64{}, map[string]bool{}
	for _, b := range backends {
		if seen[b.Workload] {
			continue
		}
		seen[b.Workload] = true
		for _, j := range byCaller[b.Workload] {
			calls[j] += rows[j].Callers[b.Workload]
		}
	}
	return calls
}

// isBelow reports whether row i is the given ancestor or one of its symptoms, which happens if services call each other.
func isBelow(parents map[int]int, i, ancestor int) bool {
	for ok := true; ok; i, ok = parents[i] {
		if i == ancestor {
			return true
		}
	}
	return false
}

// addSymptom adds a symptom to a row. A cause in the mesh that makes an application fail always needs attention. Symptoms
// end with their cause.
func (r *Row) addSymptom(symptom *Row) {
	symptom.Origin = r.Port
	switch {
	case r.Severity == Ended:
		symptom.Verdict, symptom.IsListed = Verdict{Severity: Ended}, false
	case r.Kind != Application:
		r.Severity, r.IsListed = max(r.Severity, Warning), true
	}
	r.Symptoms = append(r.Symptoms, *symptom)
}
