package main

import (
	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/cmd/penstock/internal/schema"
)

// schemaFile is the name of the schema file that init writes. The generated
// definitions reference it in their "# yaml-language-server: $schema=" line.
const schemaFile = "penstock.schema.json"

func (a *app) schemaCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "schema",
		Short: "Print the JSON Schema of definitions, for editors",
		Long: `Prints the JSON Schema (draft 7) of definition files. An editor with a YAML
language server uses it for completion, help and errors. The schema covers keys
and values; penstock check covers everything.`,
		Example: "  penstock schema > penstock/" + schemaFile,
		RunE: func(*cobra.Command, []string) error {
			_, err := a.stdout.Write(schema.JSON)
			return err
		},
	}
}
