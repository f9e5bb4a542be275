package main

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) artifactCommand() *cobra.Command {
	var out string
	var force bool
	cmd := &cobra.Command{
		Use:   "artifact DIGEST",
		Short: "Download an artifact, such as a binary, SBOM or report",
		Long: `Downloads an artifact by its digest, verifies it, and writes it to stdout or to
--out. The full digest is required. Most output shortens digests; penstock get
RUN -o json shows them in full.`,
		Example: `  penstock artifact sha256:98a0d532ec12… --out shop
  penstock get k3f9 -o json | jq -r '.path[0].outputs.sbom' | xargs penstock artifact | jq .components`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if out == "" && isTerminal(a.stdout) {
				return usagef("artifact: cannot write to a terminal, because the artifact may be binary").withHint("specify a file with --out, or pipe the output")
			}
			if out == "" && a.output == "json" {
				return usagef("artifact: -o json requires --out")
			}
			if events.ArtifactDigest(arg[0]) != arg[0] {
				return usagef("artifact: %s is an image; pull it from its registry", arg[0]).withHint("docker pull %s", arg[0])
			}
			if err := checkNoOverwrite(out, force); err != nil {
				return err
			}
			err := a.downloadArtifact(cmd, arg[0], out)
			if err == nil {
				return nil
			}
			f := asFailure(cmd.Context(), err)
			if f.exitCode == exitUsage {
				f.hint = "run penstock get RUN -o json to see full digests"
			}
			return f
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "write the artifact to `FILE`")
	cmd.Flags().BoolVar(&force, "force", false, "overwrite an existing file")
	cmd.AddCommand(a.markCommand(), a.unmarkCommand(), a.marksCommand())
	return cmd
}

// downloadArtifact writes an artifact to path, or to stdout if path is empty. It
// removes the file if the content does not match the digest.
func (a *app) downloadArtifact(cmd *cobra.Command, digest, path string) error {
	if err := a.connect(cmd.Context()); err != nil { // connect before truncating the file
		return err
	}
	to := a.stdout
	if path != "" {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		defer f.Close()
		to = f
	}
	size, err := a.copyArtifact(cmd, digest, to)
	if err != nil {
		if path != "" {
			os.Remove(path)
		}
		return err
	}
	if path == "" {
		return nil
	}
	return printResult(a, map[string]any{"digest": digest, "size": size, "file": path}, func(map[string]any) { a.printNote("wrote %d bytes to %s", size, path) })
}

func (a *app) copyArtifact(cmd *cobra.Command, digest string, to io.Writer) (size uint64, err error) {
	h := sha256.New()
	for after := uint64(0); ; {
		var part events.ArtifactPart
		if _, err := a.sendRequest(cmd.Context(), events.VerbArtifact, events.ReadArtifact{Digest: digest, After: after}, &part); err != nil {
			return size, err
		}
		if _, err := io.MultiWriter(to, h).Write(part.Data); err != nil {
			return size, err
		}
		size += uint64(len(part.Data))
		if part.Done {
			break
		}
		after = part.Next
	}
	if got := "sha256:" + hex.EncodeToString(h.Sum(nil)); got != digest {
		return size, fmt.Errorf("artifact %s is corrupted or was modified: the received data has digest %s", digest, got)
	}
	return size, nil
}
