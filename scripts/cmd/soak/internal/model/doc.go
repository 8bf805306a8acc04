// Package model states what the manual permits: the results of each call, and the verdicts of `explain` and `check`. It
// shares no code with the product, so that a bug cannot hide in both.
//
// A History records when each setting and pod changed. For the documented time after a change, a call may see the old or
// the new value. Widen the model only for behavior that the manual states.
package model
