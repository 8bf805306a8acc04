// Package expect decides whether the results of calls were correct while pods and their ports changed. It is
// independent of how the calls were made and how the pods were run:
//
//	timeline := expect.Timeline{Window: time.Second, Spans: spans}
//	report := expect.NewReport(timeline)
//	for _, call := range calls {
//		report.Add(call)
//	}
//	fmt.Println(report)
//	expect.Record(t, report.Err())
package expect
