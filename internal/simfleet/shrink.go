package simfleet

// Shrink removes steps from a failing story as long as it still fails, and returns the shortest story found.
// It calls fails at most maxRuns times.
func Shrink(s *Story, maxRuns int, fails func(*Story) bool) *Story {
	runs := 0
	for size := max(1, len(s.Steps)/2); size >= 1; size /= 2 {
		for from := 0; from < len(s.Steps) && runs < maxRuns; runs++ {
			to := min(from+size, len(s.Steps))
			if shorter := s.without(from, to); fails(shorter) {
				s = shorter
			} else {
				from = to
			}
		}
	}
	return s
}
