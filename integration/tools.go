//go:build tools

// These imports keep modules in go.mod and go.sum that tests build but no package
// imports: the NATS server for images and tests (go build
// github.com/nats-io/nats-server/v2), and the OpenFeature SDK for the program in
// docs/flags.md.
package integration

import (
	_ "github.com/nats-io/nats-server/v2"
	_ "github.com/open-feature/go-sdk-contrib/providers/ofrep"
	_ "github.com/open-feature/go-sdk/openfeature"
)
