// Package seeded fixes the random seed of property tests in packages that import it,
// so that only a code change can make one fail. Set RAPID_SEED=0 for a new seed on
// each run.
package seeded

import (
	"flag"
	"os"

	_ "pgregory.net/rapid" // registers the -rapid.seed flag
)

func init() {
	if os.Getenv("RAPID_SEED") != "" {
		return
	}
	if err := flag.Set("rapid.seed", "1"); err != nil {
		panic(err)
	}
}
