// Package gomod reads the requirements of a go.mod file.
package gomod

import (
	"runtime/debug"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

// Requirements returns the required modules and their replacements, in the form
// used by a binary's build info. A version-specific replacement takes
// precedence over one for all versions.
func Requirements(require []*modfile.Require, replace []*modfile.Replace) (all []*debug.Module) {
	for _, r := range require {
		m := &debug.Module{Path: r.Mod.Path, Version: r.Mod.Version}
		for _, by := range replace {
			if by.Old == r.Mod || by.Old == (module.Version{Path: m.Path}) && m.Replace == nil {
				m.Replace = &debug.Module{Path: by.New.Path, Version: by.New.Version}
			}
		}
		all = append(all, m)
	}
	return all
}
