package main

import (
	"fmt"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"
)

// buildVersion describes the source and toolchain of this binary.
type buildVersion struct {
	Version  string `json:"version"` // module version, or "devel"
	Commit   string `json:"commit,omitempty"`
	Time     string `json:"time,omitempty"`     // commit time
	Modified bool   `json:"modified,omitempty"` // built with uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func readVersion() buildVersion {
	v := buildVersion{Version: "devel", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		v.Version = info.Main.Version
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Commit = s.Value
		case "vcs.time":
			v.Time = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	return v
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Show the version of this binary",
		Example: `  penstock version
  penstock version -o json`,
		RunE: func(*cobra.Command, []string) error {
			return printResult(a, readVersion(), func(v buildVersion) {
				commit := v.Commit
				if v.Modified {
					commit += " (modified)"
				}
				fmt.Fprintln(a.stdout, joinWords("penstock", v.Version, prefixIfSet("commit ", commit), v.Go, v.Platform))
			})
		},
	}
}
