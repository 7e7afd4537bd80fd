package lock

// Waiting returns the number of calls that wait in a queue at this node.
func (s *Service) Waiting() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for _, t := range s.tracked {
		n += t.waiting
	}
	return n
}
