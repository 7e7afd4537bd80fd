package reports

const (
	// maxAdviceBytes bounds the keys and texts of all advice in one report. The cuts may take as much again.
	maxAdviceBytes = 64 << 10
	// cutOverhead is the most that an encoded cut takes beyond its key.
	cutOverhead = 12
)

// Advice says where to split a shard, or why no split helps.
type Advice struct {
	// Key divides the load and SizeKey the data. Each may be nil.
	Key, SizeKey []byte
	// Cuts divide the load in other ratios than Key, and are ordered by key. They may be missing even if Key is set.
	Cuts []Cut
	// Hot is the lock or key that takes too much of the load for any split to help, or nil.
	Hot       []byte
	HotIsLock bool
	// Obstacle says why there is neither a split key nor a hot key.
	Obstacle string
	// UnnamedGrants is the share of the requests that grant a lease without naming its lock.
	UnnamedGrants float64
}

// Cut is a possible split key.
type Cut struct {
	Key []byte
	// Share is the fraction of the shard's writes that lie before Key.
	Share float64
}

// adviceRoom is the space that one report has left for advice, in bytes. Cuts have their own, so that they displace
// no other shard's split key.
type adviceRoom struct{ basic, cuts int }

// encode returns as much of a shard's advice as fits, or nil.
func (room *adviceRoom) encode(a *Advice) *AdviceReport {
	size := len(a.Key) + len(a.SizeKey) + len(a.Hot) + len(a.Obstacle)
	if size > room.basic {
		return nil
	}
	room.basic -= size
	r := &AdviceReport{Key: a.Key, SizeKey: a.SizeKey, Hot: a.Hot, HotIsLock: a.HotIsLock, Obstacle: a.Obstacle, UnnamedGrants: a.UnnamedGrants}
	size = 0
	for _, c := range a.Cuts {
		size += len(c.Key) + cutOverhead
	}
	if size > room.cuts {
		return r
	}
	room.cuts -= size
	for _, c := range a.Cuts {
		r.Cuts = append(r.Cuts, &CutReport{Key: c.Key, Share: float32(c.Share)})
	}
	return r
}

func adviceOf(r *AdviceReport) Advice {
	a := Advice{
		Key: r.GetKey(), SizeKey: r.GetSizeKey(), Hot: r.GetHot(), HotIsLock: r.GetHotIsLock(), Obstacle: r.GetObstacle(),
		UnnamedGrants: r.GetUnnamedGrants(),
	}
	for _, c := range r.GetCuts() {
		a.Cuts = append(a.Cuts, Cut{Key: c.GetKey(), Share: float64(c.GetShare())})
	}
	return a
}
