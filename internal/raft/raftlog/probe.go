package raftlog

// Probe makes one small durable write that leaves the log unchanged, so that the caller can time an idle disk.
func (l *Log) Probe() error {
	l.io.Lock()
	defer l.io.Unlock()
	l.mu.Lock()
	if l.err != nil {
		defer l.mu.Unlock()
		return l.err
	}
	s := l.last()
	synced := s.synced
	l.mu.Unlock()
	if err := l.marker.record(s, synced); err != nil {
		return err
	}
	return l.marker.sync()
}
