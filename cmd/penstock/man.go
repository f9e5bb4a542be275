//go:build man

package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra/doc"
)

// init writes man pages for all commands to a directory and exits:
//
//	go run -tags man ./cmd/penstock DIR
//
// SOURCE_DATE_EPOCH sets the date of the pages.
func init() {
	root := newApp(os.Stdin, os.Stdout, os.Stderr).rootCommand()
	root.DisableAutoGenTag = true
	if err := doc.GenManTree(root, &doc.GenManHeader{Source: "Penstock", Manual: "Penstock"}, os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}
