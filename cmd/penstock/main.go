// Command penstock is Penstock's single binary: the server, the workers and the
// command-line client.
//
// Client commands send a request to the engine over the bus and print the response.
// request.go connects and sends requests, complete.go derives argument validation
// and completion from usage lines, and render.go formats output. All commands follow
// these rules:
//
//   - Data goes to stdout and everything else to stderr, so pipes get only data.
//   - With -o json, the output is the engine's response type from package events,
//     and an error is a JSON object on stderr.
//   - Commands prompt only if stdin and stderr are a terminal.
//   - Color is used only on terminals, and never if NO_COLOR is set.
//   - Untrusted text is printed without control characters.
//   - The exit code identifies the kind of failure; see docs/cli.md.
package main

import (
	"context"
	"os"
)

func main() {
	ctx, stop := withSignals(context.Background())
	code := newApp(os.Stdin, os.Stdout, os.Stderr).execute(ctx, os.Args[1:])
	stop()
	os.Exit(code)
}
