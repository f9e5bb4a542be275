//go:build !race

package main

// raceOverhead scales time and memory limits. It is 1 without the race detector.
const raceOverhead = 1
