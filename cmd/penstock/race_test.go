//go:build race

package main

// raceOverhead scales time and memory limits for the race detector.
const raceOverhead = 10
