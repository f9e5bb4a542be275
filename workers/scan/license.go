package scan

import (
	"fmt"
	"go/build"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	xmodule "golang.org/x/mod/module"
)

// notLetters matches the characters that may differ between copies of a license.
var notLetters = regexp.MustCompile(`[^a-z0-9+]+`)

// licenseTexts identifies licenses by phrases, in lowercase with each run of other
// characters replaced by one space. A text matches an entry if it contains every
// phrase in has and none in hasNot. GNU license titles match only with their date,
// because other licenses mention them.
var licenseTexts = []struct {
	id     string
	has    []string
	hasNot []string
}{
	{"AGPL-3.0", []string{"gnu affero general public license version 3 19 november 2007"}, nil},
	{"AGPL-3.0", []string{"gnu affero general public license as published by the free software foundation either version 3"}, nil},
	{"GPL-3.0", []string{"gnu general public license version 3 29 june 2007"}, nil},
	{"GPL-3.0", []string{"gnu general public license as published by the free software foundation either version 3"}, nil},
	{"GPL-2.0", []string{"gnu general public license version 2 june 1991"}, nil},
	{"GPL-2.0", []string{"gnu general public license as published by the free software foundation either version 2 of"}, nil},
	{"LGPL-3.0", []string{"gnu lesser general public license version 3 29 june 2007"}, nil},
	{"LGPL-3.0", []string{"gnu lesser general public license as published by the free software foundation either version 3"}, nil},
	{"LGPL-2.1", []string{"gnu lesser general public license version 2 1 february 1999"}, nil},
	{"LGPL-2.1", []string{"gnu lesser general public license as published by the free software foundation either version 2 1"}, nil},
	{"LGPL-2.0", []string{"gnu library general public license version 2 june 1991"}, nil},
	{"MPL-2.0", []string{"mozilla public license version 2 0", "covered software"}, nil},
	{"MPL-2.0", []string{"this source code form is subject to the terms of the mozilla public license v 2 0"}, nil},
	{"Apache-2.0", []string{"apache license version 2 0", "terms and conditions for use reproduction and distribution"}, nil},
	{"Apache-2.0", []string{"licensed under the apache license version 2 0"}, nil},
	{"MIT", []string{"permission is hereby granted free of charge to any person obtaining a copy",
		"this permission notice shall be included"}, nil},
	{"MIT-0", []string{"permission is hereby granted free of charge to any person obtaining a copy"},
		[]string{"this permission notice"}},
	{"ISC", []string{"distribute this software for any purpose with or without fee is hereby granted provided that the above copyright notice"}, nil},
	{"0BSD", []string{"distribute this software for any purpose with or without fee is hereby granted"}, []string{"provided that the above"}},
	{"BSD-4-Clause", []string{bsdGrant, "all advertising materials mentioning features"}, nil},
	{"BSD-3-Clause", []string{bsdGrant, "endorse or promote products derived from"}, []string{"all advertising materials mentioning features"}},
	{"BSD-2-Clause", []string{bsdGrant}, []string{"endorse or promote products derived from", "all advertising materials mentioning features"}},
	{"Unlicense", []string{"this is free and unencumbered software released into the public domain"}, nil},
}

const bsdGrant = "redistribution and use in source and binary forms with or without modification are permitted"

// detectLicenses returns the sorted SPDX identifiers, without "-only" or "-or-later",
// of the licenses whose text or notice appears in text. It returns nil if none is
// recognized.
func detectLicenses(text string) []string {
	flat := notLetters.ReplaceAllString(strings.ToLower(text), " ")
	var ids []string
	for _, l := range licenseTexts {
		if slices.Contains(ids, l.id) {
			continue
		}
		missing := slices.ContainsFunc(l.has, func(p string) bool { return !strings.Contains(flat, p) })
		excluded := slices.ContainsFunc(l.hasNot, func(p string) bool { return strings.Contains(flat, p) })
		if !missing && !excluded {
			ids = append(ids, l.id)
		}
	}
	slices.Sort(ids)
	return ids
}

// normalizeSPDXID lowercases an SPDX identifier and strips suffixes that do not change
// the license.
func normalizeSPDXID(id string) string {
	id = strings.ToLower(strings.TrimSpace(id))
	for _, suffix := range []string{"-only", "-or-later", "+"} {
		id = strings.TrimSuffix(id, suffix)
	}
	return id
}

var licenseFilePattern = regexp.MustCompile(`(?i)^(licen[cs]e|copying|unlicense)([-._].*)?$`)

// maxLicenseSize is the maximum number of bytes read from a license file.
const maxLicenseSize = 1 << 20

// licensesInDir returns the licenses detected in a directory's license files. found is
// false if the directory does not exist or has no license file.
func licensesInDir(folder string) (ids []string, found bool) {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return nil, false
	}
	for _, e := range entries {
		if !e.Type().IsRegular() || !licenseFilePattern.MatchString(e.Name()) || strings.HasSuffix(e.Name(), ".go") {
			continue
		}
		f, err := os.Open(filepath.Join(folder, e.Name()))
		if err != nil {
			continue
		}
		p, err := io.ReadAll(io.LimitReader(f, maxLicenseSize))
		f.Close()
		if err != nil {
			continue
		}
		found = true
		ids = append(ids, detectLicenses(string(p))...)
	}
	slices.Sort(ids)
	return slices.Compact(ids), found
}

// moduleCache returns the go command's module cache directory.
func moduleCache() string {
	if dir := os.Getenv("GOMODCACHE"); dir != "" {
		return dir
	}
	return filepath.Join(filepath.SplitList(build.Default.GOPATH + string(filepath.ListSeparator))[0], "pkg", "mod")
}

// moduleLicenses returns the licenses of m, from the checkout or the module cache.
func moduleLicenses(m module, checkout, cache string) ([]string, bool) {
	if checkout != "" {
		if ids, ok := licensesInDir(filepath.Join(checkout, "vendor", filepath.FromSlash(m.Path))); ok {
			return ids, true
		}
		if m.local != "" && filepath.IsLocal(m.local) {
			return licensesInDir(filepath.Join(checkout, m.local))
		}
	}
	path, err := xmodule.EscapePath(m.Path)
	if err != nil {
		return nil, false
	}
	version, err := xmodule.EscapeVersion(m.Version)
	if err != nil {
		return nil, false
	}
	return licensesInDir(filepath.Join(cache, filepath.FromSlash(path)+"@"+version))
}

// checkLicenses reports modules that have a denied license. A license that cannot be
// determined is a low-severity finding, so that it is not mistaken for an allowed one.
func (inv *inventory) checkLicenses(denied []string, checkout, cache string) []finding {
	var fs []finding
	var unseen []string
	for _, m := range inv.modules {
		f := finding{Tool: builtin, Location: findingLocation{Path: inv.location}, Package: m.Path, Version: m.Version}
		ids, found := moduleLicenses(m, checkout, cache)
		switch {
		case !found:
			unseen = append(unseen, m.Path)
		case len(ids) == 0:
			f.Rule, f.Severity, f.Title = "licence-unknown", low, fmt.Sprintf("the license of %s is not recognized", m.Path)
			fs = append(fs, f)
		}
		for _, id := range ids {
			if slices.ContainsFunc(denied, func(d string) bool { return normalizeSPDXID(d) == normalizeSPDXID(id) }) {
				f.Rule, f.Severity, f.Title = "licence-denied/"+id, high, fmt.Sprintf("%s is licensed under %s, which is denied", m.Path, id)
				fs = append(fs, f)
			}
		}
	}
	if len(unseen) > 0 {
		fs = append(fs, finding{Tool: builtin, Rule: "licence-unchecked", Severity: low, Location: findingLocation{Path: inv.location},
			Title: sanitizeLine(fmt.Sprintf("the licenses of %d modules are unknown because their source is not on this worker: %s", len(unseen), strings.Join(unseen, ", ")))})
	}
	return fs
}
