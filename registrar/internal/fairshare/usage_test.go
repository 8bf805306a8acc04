package fairshare

import "testing"

// The largest holder gives way until the taker has as much, and no further.
func TestFindDonor(t *testing.T) {
	t.Parallel()
	var u Usage
	u.Add("ops", 90)
	u.Add("batch", 10)
	for range 100 {
		if donor, ok := u.FindDonor("shop"); ok {
			u.Add(donor, -1)
			u.Add("shop", 1)
		}
	}
	if u.Held("ops") != 45 || u.Held("shop") != 45 || u.Held("batch") != 10 || u.Total() != 100 {
		t.Errorf("got %v, want ops and shop to hold 45 each", u.held)
	}
	u.Add("ops", 1)
	if donor, ok := u.FindDonor("shop"); ok {
		t.Errorf("%s gives way although it holds only one more", donor)
	}
}
