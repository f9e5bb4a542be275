// Package schema holds the JSON Schema of definition files, for editors. It is
// generated from the structs and comments of package workflows, so it has the same
// keys as the parser and a description for each.
package schema

import _ "embed"

//go:generate go run ./generate

// JSON is the schema. It uses draft 7, which has the best editor support.
//
//go:embed penstock.schema.json
var JSON []byte
