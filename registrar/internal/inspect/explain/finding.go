package explain

// finding is what one step has found out about a call. The zero value reports nothing.
type finding struct {
	step   string
	result result
	// text and notes form a row in Answer.Steps. A finding that has neither gets a row only if it has a problem.
	text  string
	notes []string
	// textParts and noteParts are as in Step.
	textParts Line
	noteParts []Line
	// observation is the finding in at most 15 words, which leaves room for a count of failed calls in Answer.Summary. A
	// problem may omit it if cause is that short.
	observation sentence
	// core is a lead's observation before a scope or a backend was added. It is empty if none was.
	core sentence
	// cause is what the finding adds to the verdict, and advice is what to do about it. A fact that arrives as one text with
	// its own fix is advice.
	cause, advice string
	// generalAdvice is a lead's advice before a command for one pod was added. It is empty if none was.
	generalAdvice string
	// hint takes the place of missing advice, except in the verdict, whose cause may end with a command to copy.
	hint    string
	mention mention
	// namesTarget is set if cause already says what a short target means.
	namesTarget bool
	// scope opens the summary if the finding concerns only some calls, such as the share of a route's backend.
	scope sentence
	// opening introduces the observation in Answer.Summary, as in "3 of 9 calls failed: ".
	opening string
	// isPartial is set if only some of the pods deny the call.
	isPartial bool
	// isRawTCP is set for the result of describeRawTCP.
	isRawTCP bool
	// isOverLimit is set if the cause is that calls have exceeded a rate limit.
	isOverLimit bool
	// needsOtherNode is set if only the registrar on another node can remove the doubt.
	needsOtherNode bool
	// needsNewCall is set if the advice is to repeat the call, because the latest calls do not show what happens now.
	needsNewCall bool
}

// The steps that are named in more than one place.
const (
	callerStep      = "caller"
	targetStep      = "target"
	nameStep        = "name"
	captureStep     = "capture"
	routeStep       = "route"
	ruleStep        = "rule"
	podsStep        = "pods"
	endpointsStep   = "endpoints"
	certificateStep = "certificate"
	envoyStep       = "Envoy"
	pathStep        = "path"
	accessStep      = "access"
	evidenceStep    = "recent calls"
	routeErrorsStep = "route errors"

	lastFailuresStep  = "last failures"
	failingRoutesStep = "failing routes"
)

// result says whether a call passes a step. The results from failed on are failures.
type result int

const (
	passed result = iota
	// warned passes a call, but needs attention.
	warned
	// dryRunDenied passes a call that only a dry run would deny.
	dryRunDenied
	// doubtful means that the facts do not prove that the call works.
	doubtful
	// outdated means that the earlier findings rest on routes that Envoy may not have.
	outdated
	failed
	// denied is a failure because of an access rule.
	denied
	// callsFailed is a failure that only the latest calls show.
	callsFailed
)

func (r result) toStep() StepResult {
	switch {
	case r >= failed:
		return StepFailed
	case r >= doubtful:
		return StepUnknown
	case r >= warned:
		return StepWarning
	}
	return StepPassed
}

// mention says when and where the verdict includes a finding. The conditions refer to the earlier findings.
type mention int

const (
	always mention = iota
	ifWorks
	unlessFails
	// asPreface and asReading put the finding first. A reading is omitted if another finding names the target.
	asPreface
	asReading
	// asReplacement replaces the text of the verdict, and keeps the result of the earlier findings.
	asReplacement
)

func (f finding) fail(cause, advice string) finding {
	f.result, f.cause, f.advice = failed, cause, advice
	return f
}

func (f finding) doubt(cause, advice string) finding {
	f.result, f.cause, f.advice = doubtful, cause, advice
	return f
}

func (f finding) warn(cause, advice string) finding {
	f.result, f.cause, f.advice = warned, cause, advice
	return f
}

func (f finding) suggest(hint string) finding {
	f.hint = hint
	return f
}

func (f finding) observe(format string, args ...any) finding {
	return f.observeSentence(formatSentence(format, args...))
}

// failAsObserved fails with the observation as the cause.
func (f finding) failAsObserved(advice string) finding { return f.fail(f.observation.full, advice) }

// addBackend adds the backend of a sample to a lead's observation.
func (f finding) addBackend(s sample) finding {
	f.core = f.core.or(f.observation)
	f.observation = f.observation.addAside(describeBackend(s.backend, s.facts))
	return f
}

func (f finding) observeSentence(s sentence) finding {
	f.observation = s
	return f
}

// setText is for a text with an aside.
func (f finding) setText(l Line) finding {
	f.text, f.textParts = l.String(), l
	return f
}

// referToOtherNode completes a doubt that the kubectl plugin can remove.
func (f finding) referToOtherNode() finding {
	f.needsOtherNode = true
	return f.suggest(askAllNodes)
}

// doubtUntilRepeated is a doubt that only another call can remove. preparation starts the advice, and may be empty.
func (f finding) doubtUntilRepeated(cause, preparation string) finding {
	f.needsNewCall = true
	return f.doubt(cause, preparation+repeatCall)
}

func (f finding) remark(cause string) finding {
	f.cause = cause
	return f
}

func (f finding) replaceVerdict(cause, advice string) finding {
	f.mention, f.cause, f.advice = asReplacement, cause, advice
	return f
}

func (f finding) fails() bool { return f.result >= failed }

// isBlocked reports whether a step has found why the call fails.
func (f finding) isBlocked() bool { return f.result == failed || f.result == denied }

func (f finding) format() string {
	if f.advice == "" {
		return f.cause
	}
	return f.cause + ": " + f.advice
}

// formatVerdict returns the result and the verdict that follow from findings. Only this function writes a verdict.
func formatVerdict(findings []finding) Answer {
	a, isNamed := Answer{Works: true}, false
	for _, f := range findings {
		switch text := f.format(); {
		case text == "", f.mention == ifWorks && !a.Works, f.mention == unlessFails && a.fails(), f.mention == asReading && isNamed:
			continue
		case f.fails():
			a, isNamed = Answer{Denied: f.result == denied, CallsFailed: f.result == callsFailed, Verdict: text}, false
		case f.mention == asReplacement:
			a.Verdict, isNamed = text, false
		case f.result == outdated:
			a = Answer{Unknown: true, Verdict: text + "; under the routes that the registrar knows, " + a.Verdict}
		case f.mention == asPreface, f.mention == asReading:
			a.Verdict = text + ": " + a.Verdict
		case a.Verdict == "":
			a.Verdict = text
		case f.result == doubtful && a.Works:
			a.Verdict = "cannot confirm that " + a.Verdict + ": " + text
		default:
			a.Verdict += "; " + text
		}
		if f.result == doubtful {
			a.Works, a.Unknown = false, true
		}
		a.DryRunDenied, isNamed = a.DryRunDenied || f.result == dryRunDenied, isNamed || f.namesTarget
	}
	return a
}
