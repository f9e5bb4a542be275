package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine/evidence"
	"github.com/penstock-cd/penstock/events"
)

func (a *app) auditExportCommand() *cobra.Command {
	var out string
	var force bool
	cmd := &cobra.Command{
		Use:   "export RUN",
		Short: "Export a run as an archive that can be verified without the server",
		Long: `Exports a run to one file: its records and those of its child runs, the
definitions and roles that were active, test and scan reports, and a readable
summary.html. Run penstock audit verify FILE to check the file on any machine.
Exporting requires the run.read permission on all workflows and is recorded in
the audit log.`,
		Example: `  penstock audit export k3f9
  penstock audit export k3f9 --out release-1.2.zip && penstock audit verify release-1.2.zip`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			var exported events.Exported
			q := events.ExportRun{Run: arg[0], Wait: time.Minute.Milliseconds()}
			if _, err := a.sendRequestWithTimeout(cmd.Context(), a.longRequestTimeout(), events.VerbExport, q, &exported); err != nil {
				return err
			}
			file := cmp.Or(out, "evidence-"+exported.Run+".zip")
			if err := checkNoOverwrite(file, force); err != nil {
				return err
			}
			return a.downloadArtifact(cmd, exported.Digest, file)
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "write the archive to `FILE` (default evidence-RUN.zip)")
	cmd.Flags().BoolVar(&force, "force", false, "replace an existing file")
	return cmd
}

// isArchive reports whether arg is a file name rather than a run ID. Run IDs never
// contain a dot or a slash.
func isArchive(arg string) bool { return strings.ContainsAny(arg, `./\`) }

// maxArchiveBytes is the size limit for an evidence archive.
const maxArchiveBytes = 512 << 20

// verifyArchive verifies an evidence archive without a server.
func (a *app) verifyArchive(path string, keys []string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	p, err := io.ReadAll(io.LimitReader(f, maxArchiveBytes+1))
	if err != nil {
		return err
	}
	if len(p) > maxArchiveBytes {
		return &failure{exitCode: exitFailed, code: events.CodeInvalid, message: fmt.Sprintf("%s exceeds the evidence archive limit of %d bytes", path, maxArchiveBytes)}
	}
	r, err := evidence.Verify(p, keys...)
	if err != nil {
		return &failure{exitCode: exitFailed, code: events.CodeInvalid, message: fmt.Sprintf("cannot verify %s: %v", path, err)}
	}
	if err := printResult(a, r, func(*evidence.Report) { a.printEvidence(filepath.Base(path), r) }); err != nil {
		return err
	}
	return verificationError(r.OK, path, r.Problems)
}

func (a *app) printEvidence(name string, r *evidence.Report) {
	a.printVerdict(r.OK, fmt.Sprintf("%s: evidence for run %s, exported %s by %s", name, r.Run, a.formatTime(r.At), r.By), 0, nil)
	list := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(a.stdout, "\n%s\n", title)
		}
		for _, line := range lines {
			fmt.Fprintf(a.stdout, "  - %s\n", oneLine(line))
		}
	}
	list("Problems:", r.Problems)
	list("Verified:", r.Holds)
	list("Not proven:", r.Unproven)
}
