package traffic

import "slices"

// histogram holds cumulative numbers or rates of requests, by ascending duration. The last entry has all requests,
// including those above its bound. A histogram is never modified, so it can be shared.
type histogram []duration

// duration is the number or rate of requests that took at most this number of seconds.
type duration struct{ seconds, requests float64 }

func convertBuckets(buckets []Bucket) histogram {
	out := make(histogram, len(buckets))
	for i, b := range buckets {
		out[i] = duration{b.Seconds, float64(b.Count)}
	}
	return out
}

// subtractHistogram returns a cumulative histogram's increase, or nil if it has none.
func subtractHistogram(now, before []Bucket) histogram {
	last := len(now) - 1
	if last < 0 {
		return nil
	}
	if !slices.EqualFunc(now, before, func(a, b Bucket) bool { return a.Seconds == b.Seconds && a.Count >= b.Count }) {
		before = make([]Bucket, len(now)) // the histogram is new, or Envoy was replaced
	}
	if now[last].Count == before[last].Count {
		return nil
	}
	out := make(histogram, len(now))
	for i, b := range now {
		out[i] = duration{b.Seconds, float64(b.Count - before[i].Count)}
	}
	return out
}

// addHistograms returns the sum. The Envoys of different releases have different bounds, and the sum is known only at
// the bounds that both histograms have.
func addHistograms(a, b histogram) histogram {
	if len(a) == 0 {
		return b
	}
	if len(b) == 0 {
		return a
	}
	sum := make(histogram, 0, min(len(a), len(b)))
	all := duration{a[len(a)-1].seconds, a[len(a)-1].requests + b[len(b)-1].requests}
	for len(a) > 1 && len(b) > 1 {
		switch {
		case a[0].seconds < b[0].seconds:
			a = a[1:]
		case a[0].seconds > b[0].seconds:
			b = b[1:]
		default:
			sum = append(sum, duration{a[0].seconds, a[0].requests + b[0].requests})
			a, b = a[1:], b[1:]
		}
	}
	return append(sum, all)
}
