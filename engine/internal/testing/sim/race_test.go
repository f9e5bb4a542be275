//go:build race

package sim

// raceEnabled reports whether the race detector is on. It randomizes the order of
// runnable goroutines.
const raceEnabled = true
