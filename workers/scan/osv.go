package scan

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/semver"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"golang.org/x/text/unicode/norm"
)

// advisory is the subset of an OSV entry that Go modules need
// (https://ossf.github.io/osv-schema/).
type advisory struct {
	ID        string        `json:"id"`
	Withdrawn string        `json:"withdrawn"`
	Aliases   []string      `json:"aliases"`
	Summary   string        `json:"summary"`
	Details   string        `json:"details"`
	Severity  []osvSeverity `json:"severity"`
	Affected  []osvAffected `json:"affected"`
	Database  osvSpecific   `json:"database_specific"`
}

type osvSeverity struct {
	Type  string `json:"type"`
	Score string `json:"score"`
}

type osvAffected struct {
	Package struct {
		Ecosystem ecosystem `json:"ecosystem"`
		Name      string    `json:"name"`
	} `json:"package"`
	Severity []osvSeverity `json:"severity"`
	Ranges   []osvRange    `json:"ranges"`
	Versions []string      `json:"versions"`
	Database osvSpecific   `json:"database_specific"`
}

// ecosystem is an OSV package ecosystem. Handwritten entries spell "Go" in several
// ways, so it is normalized; an unrecognized spelling would match nothing.
type ecosystem string

const goModules ecosystem = "Go"

var goEcosystemPattern = regexp.MustCompile(`(?i)^\PL*go(lang)?\PL*$`)

func (e *ecosystem) UnmarshalText(text []byte) error {
	*e = ecosystem(text)
	if goEcosystemPattern.Match(norm.NFKC.Bytes(text)) {
		*e = goModules
	}
	return nil
}

type osvRange struct {
	Type   string     `json:"type"`
	Events []osvEvent `json:"events"`
}

type osvEvent struct {
	Introduced   string `json:"introduced"`
	Fixed        string `json:"fixed"`
	LastAffected string `json:"last_affected"`
	Limit        string `json:"limit"`
}

// osvSpecific holds database-specific fields. Severity can have any JSON type.
type osvSpecific struct {
	Severity any    `json:"severity"`
	URL      string `json:"url"`
}

// database maps Go module paths to their advisories.
type database map[string][]*advisory

// maxAdvisorySize is the maximum size of one database file, in bytes.
const maxAdvisorySize = 16 << 20

// openDatabase reads every .json file under folder. An unreadable file is an error, so
// that a scan cannot pass on a partially loaded database. It skips the Go
// vulnerability database's index directory and other ecosystems.
func openDatabase(folder string) (database, error) {
	db, files := database{}, 0
	err := filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && d.Name() == "index" && path != folder:
			return fs.SkipDir
		case d.IsDir() || !strings.EqualFold(filepath.Ext(path), ".json"):
			return nil
		}
		if info, err := os.Stat(path); err != nil || info.Size() > maxAdvisorySize {
			return cmp.Or(err, fmt.Errorf("%s is larger than %d MiB", path, maxAdvisorySize>>20))
		}
		p, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		a, err := readAdvisory(p)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		files++
		db.add(a)
		return nil
	})
	if err == nil && files == 0 {
		err = errors.New("no .json files found")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read vulnerability database %s: %w", folder, err)
	}
	return db, nil
}

// readAdvisory parses one entry. It returns nil if the entry is withdrawn or does not affect Go.
func readAdvisory(p []byte) (*advisory, error) {
	p, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), p)
	if err != nil {
		return nil, err
	}
	var head struct { // decode only a few fields first, because most entries are for other ecosystems
		ID       string `json:"id"`
		Affected []struct {
			Package struct {
				Ecosystem ecosystem `json:"ecosystem"`
			} `json:"package"`
		} `json:"affected"`
	}
	if err := json.Unmarshal(p, &head); err != nil {
		return nil, fmt.Errorf("not in the OSV format: %w", err)
	}
	if head.ID == "" {
		return nil, errors.New("not in the OSV format: id is missing")
	}
	about := false
	for _, af := range head.Affected {
		about = about || af.Package.Ecosystem == goModules
	}
	if !about {
		return nil, nil
	}
	a := &advisory{}
	if err := json.Unmarshal(p, a); err != nil {
		return nil, fmt.Errorf("not in the OSV format: %w", err)
	}
	if a.Withdrawn != "" {
		return nil, nil
	}
	return a, nil
}

func (db database) add(a *advisory) {
	if a == nil {
		return
	}
	for _, af := range a.Affected {
		name := af.Package.Name
		if af.Package.Ecosystem == goModules && !slices.Contains(db[name], a) {
			db[name] = append(db[name], a)
		}
	}
}

// affects reports whether a applies to this version of the module, and returns the
// lowest later version that fixes it, if any. Versions use Go's form, "v1.2.3"; OSV
// omits the v.
func (a *advisory) affects(module, version string) (affected bool, fixed string) {
	for _, af := range a.Affected {
		if af.Package.Ecosystem != goModules || af.Package.Name != module {
			continue
		}
		for _, v := range af.Versions {
			affected = affected || v == version || "v"+v == version
		}
		for _, r := range af.Ranges {
			hit, fix := r.contains(version)
			affected = affected || hit
			if fix != "" && (fixed == "" || semver.Compare(fix, fixed) < 0) {
				fixed = fix
			}
		}
	}
	return affected, fixed
}

// contains reports whether version is in the range, and returns the next fixed
// version. Events are sorted by version, and the last one at or below version decides.
func (r osvRange) contains(version string) (affected bool, fixed string) {
	if r.Type != "SEMVER" && r.Type != "ECOSYSTEM" || !semver.IsValid(version) {
		return false, ""
	}
	type point struct {
		version string
		opens   bool
		after   bool // the event takes effect only after this version
	}
	var points []point
	limits, below := 0, false
	for _, e := range r.Events {
		switch {
		case e.Introduced == "0":
			points = append(points, point{opens: true})
		case e.Introduced != "":
			points = append(points, point{version: withVPrefix(e.Introduced), opens: true})
		case e.Fixed != "":
			points = append(points, point{version: withVPrefix(e.Fixed)})
			if f := withVPrefix(e.Fixed); semver.Compare(f, version) > 0 && (fixed == "" || semver.Compare(f, fixed) < 0) {
				fixed = f
			}
		case e.LastAffected != "":
			points = append(points, point{version: withVPrefix(e.LastAffected), after: true})
		case e.Limit != "":
			limits++
			below = below || e.Limit == "*" || semver.Compare(version, withVPrefix(e.Limit)) < 0
		}
	}
	if limits > 0 && !below {
		return false, fixed
	}
	slices.SortStableFunc(points, func(a, b point) int { return semver.Compare(a.version, b.version) })
	for _, p := range points {
		if c := semver.Compare(version, p.version); c > 0 || c == 0 && !p.after {
			affected = p.opens
		}
	}
	return affected, fixed
}

func withVPrefix(v string) string { return "v" + strings.TrimPrefix(v, "v") }

// severity returns the highest severity that a gives for module, or 0 if it gives none.
func (a *advisory) severity(module string) severity {
	worst := highestSeverity(a.Severity, a.Database)
	for _, af := range a.Affected {
		if af.Package.Name == module {
			worst = max(worst, highestSeverity(af.Severity, af.Database))
		}
	}
	return worst
}

// highestSeverity returns the highest severity among the CVSS scores of any version,
// severity names used in place of a score, and the database's own severity.
func highestSeverity(list []osvSeverity, specific osvSpecific) severity {
	word, _ := specific.Severity.(string)
	worst := parseSeverity(word)
	for _, s := range list {
		if score, err := cvssScore(s.Score); err == nil {
			worst = max(worst, severityOfScore(score))
		} else {
			worst = max(worst, parseSeverity(s.Score))
		}
	}
	return worst
}
