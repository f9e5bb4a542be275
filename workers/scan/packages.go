package scan

import (
	"regexp"
	"strings"
)

// SARIF has no field for the vulnerable package, so each tool puts it in the message
// in its own format. packagePatterns covers the tools that have an adapter. The first
// match wins.
var packagePatterns = []*regexp.Regexp{
	// trivy writes one field per line.
	regexp.MustCompile(`(?s)Package: (?P<package>\S+)\s+Installed Version: (?P<version>\S+)(?:.*?Fixed Version: (?P<fixed>[^\s,]+))?`),
	// grype writes one sentence.
	regexp.MustCompile(`vulnerability in \S+ package: (?P<package>[^\s,]+), version (?P<version>\S+)`),
	// osv-scanner writes package@version in quotes.
	regexp.MustCompile(`Package '(?P<package>[^'\s]+)@(?P<version>[^'@\s]+)' is vulnerable`),
	// govulncheck names the package, or the module if it is required but not imported.
	regexp.MustCompile(`(?:vulnerable functions in|vulnerable code in|depends on|requires|imports|calls) .*?\((?P<package>[^\s(),]+)`),
}

// fixedPatterns match a fixed version that is given separately, in the rule's help.
var fixedPatterns = []*regexp.Regexp{
	regexp.MustCompile(`Fix Version: (\S+)`),
	regexp.MustCompile(`(?s)Fixed Versions?:? ?\n?\W*(v?\d[^\s,|]*)`),
}

// packageOf extracts the package, its version and the fixed version from a result's
// message and its rule's help. Missing values are empty.
func packageOf(message, help string) (pkg, version, fixed string) {
	for _, p := range packagePatterns {
		m := p.FindStringSubmatch(message)
		if m == nil {
			continue
		}
		get := func(name string) string {
			if i := p.SubexpIndex(name); i >= 0 {
				return strings.TrimRight(m[i], ".,")
			}
			return ""
		}
		pkg, version, fixed = sanitizeLine(get("package")), sanitizeLine(get("version")), sanitizeLine(get("fixed"))
		break
	}
	if pkg == "" || fixed != "" {
		return pkg, version, fixed
	}
	for _, p := range fixedPatterns {
		if m := p.FindStringSubmatch(help); m != nil {
			return pkg, version, sanitizeLine(strings.TrimRight(m[1], ".,"))
		}
	}
	return pkg, version, ""
}
