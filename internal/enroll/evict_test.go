package enroll

import "testing"

func TestFloodEvictsNoSingleRequest(t *testing.T) {
	const honest, hostile = 100, 154 // every host of a /24
	d := newDesk(t)
	flood := func(first int) {
		for n := first; n < first+2*hostile; n++ {
			r := request(n)
			r.Source = hostOfNode(1000 + n%hostile)
			d.judge(sign(r, n))
		}
	}
	flood(1000)
	for n := range honest {
		if j := d.pending(sound(n)); j.Evicted == (RowID{}) {
			t.Fatalf("request %d evicted nothing from a full list", n)
		}
	}
	flood(2000)
	for n := range honest {
		if d.l.rows[RowID{request(n).ID, keyOf(n)}] == nil {
			t.Errorf("request %d was evicted", n)
		}
	}
	approved, err := d.l.Arm(d.now, MaxWindow)
	if rows := len(d.l.Rows(d.now)); err != nil || len(approved) != MaxRows || rows != MaxRows {
		t.Errorf("auto-approve of a full list: %d approved, %d rows kept, %v", len(approved), rows, err)
	}
}
