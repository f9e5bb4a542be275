package build

import (
	"bytes"
	"cmp"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/google/uuid"
	packageurl "github.com/package-url/packageurl-go"
	"golang.org/x/mod/modfile"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/penstock-cd/penstock/workers/internal/gomod"
)

// product describes a built artifact and its source, as input for its SBOM.
type product struct {
	name, digest, commit string
	file                 *os.File // the program; nil if unavailable
	source               string   // directory with its go.mod or package-lock.json
}

// billOfMaterials returns the SBOM of p. Components come from the Go binary's
// build info, or else from go.mod or package-lock.json in the source directory;
// otherwise only p itself is listed. The document's penstock:source property
// records which was used.
func billOfMaterials(p product) (document io.Reader, components int, err error) {
	main := cdx.Component{BOMRef: p.digest, Type: cdx.ComponentTypeApplication, Name: p.name, Version: p.commit,
		Hashes: &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: strings.TrimPrefix(p.digest, "sha256:")}}}
	parts, source := []cdx.Component{}, "none"
	if info, err := readBuildInfo(p.file); err == nil {
		parts, source = fromBinary(info), "binary"
		if info.Main.Path != "" {
			main.Name, main.PackageURL = info.Main.Path, purl(packageurl.TypeGolang, info.Main.Path, p.commit)
		}
	} else if b, err := os.ReadFile(filepath.Join(p.source, "go.mod")); err == nil {
		parts, source = fromGoMod(b), "go.mod"
	} else if b, err := os.ReadFile(filepath.Join(p.source, "package-lock.json")); err == nil {
		parts, source = fromPackageLock(b), "package-lock.json"
	}
	slices.SortFunc(parts, func(a, b cdx.Component) int { return cmp.Compare(a.BOMRef, b.BOMRef) })
	parts = slices.CompactFunc(parts, func(a, b cdx.Component) bool { return a.BOMRef == b.BOMRef })

	bom := cdx.NewBOM()
	// The serial number is derived rather than random, and there is no timestamp,
	// so identical builds have identical SBOMs that are stored only once.
	bom.SerialNumber = uuid.NewSHA1(uuid.NameSpaceOID, []byte(p.digest+p.commit)).URN()
	bom.Metadata = &cdx.Metadata{Component: &main, Tools: &cdx.ToolsChoice{Components: &[]cdx.Component{
		{Type: cdx.ComponentTypeApplication, Name: "penstock"}}}}
	bom.Components = &parts
	bom.Properties = &[]cdx.Property{{Name: "penstock:source", Value: source}, {Name: "penstock:commit", Value: p.commit}}
	var b bytes.Buffer
	if err := cdx.NewBOMEncoder(&b, cdx.BOMFileFormatJSON).SetPretty(true).EncodeVersion(bom, cdx.SpecVersion1_6); err != nil {
		return nil, 0, fmt.Errorf("cannot write the SBOM: %w", err)
	}
	return &b, len(parts), nil
}

func readBuildInfo(program *os.File) (*debug.BuildInfo, error) {
	if program == nil {
		return nil, os.ErrNotExist
	}
	return buildinfo.Read(program)
}

// library returns a library component, omitting properties with empty values.
func library(kind, name, version string, properties ...cdx.Property) cdx.Component {
	id := purl(kind, name, version)
	c := cdx.Component{BOMRef: id, Type: cdx.ComponentTypeLibrary, Name: name, Version: version, PackageURL: id}
	properties = slices.DeleteFunc(properties, func(p cdx.Property) bool { return p.Value == "" })
	if len(properties) > 0 {
		c.Properties = &properties
	}
	return c
}

// purl returns the canonical package URL, which other tools compare as a
// string. For a Go module it is lowercase.
func purl(kind, name, version string) string {
	namespace, base := path.Split(name)
	u := packageurl.NewPackageURL(kind, strings.TrimSuffix(namespace, "/"), base, version, nil, "")
	u.Normalize() // ignore the error: an invalid package name leaves u unchanged
	return u.ToString()
}

// fromBinary lists the modules linked into a Go binary, plus the standard
// library under the name that vulnerability databases use.
func fromBinary(info *debug.BuildInfo) []cdx.Component {
	parts := fromModules(info.Deps)
	if v, ok := strings.CutPrefix(info.GoVersion, "go"); ok {
		version, _, _ := strings.Cut(v, " ") // drop the GOEXPERIMENT list that may follow the Go version
		parts = append(parts, library(packageurl.TypeGolang, "stdlib", version))
	}
	return parts
}

// fromGoMod lists a module's requirements, with replacements applied. An
// invalid go.mod cannot have been used in the build, so it lists nothing.
func fromGoMod(b []byte) []cdx.Component {
	file, err := modfile.Parse("go.mod", b, nil)
	if err != nil {
		return []cdx.Component{}
	}
	return fromModules(gomod.Requirements(file.Require, file.Replace))
}

// fromModules lists modules, with replacements applied.
func fromModules(modules []*debug.Module) []cdx.Component {
	parts := []cdx.Component{}
	for _, m := range modules {
		if m.Replace != nil && !modfile.IsDirectoryPath(m.Replace.Path) {
			parts = append(parts, library(packageurl.TypeGolang, m.Replace.Path, m.Replace.Version,
				cdx.Property{Name: "penstock:go:sum", Value: m.Replace.Sum}, cdx.Property{Name: "penstock:go:replaces", Value: m.Path + "@" + m.Version}))
			continue
		}
		property := cdx.Property{Name: "penstock:go:sum", Value: m.Sum}
		if m.Replace != nil {
			property = cdx.Property{Name: "penstock:go:replacedBy", Value: m.Replace.Path}
		}
		parts = append(parts, library(packageurl.TypeGolang, m.Path, m.Version, property))
	}
	return parts
}

// fromPackageLock lists the installed packages in an npm lock file of version 2
// or 3. Development dependencies are listed with the scope "excluded".
func fromPackageLock(b []byte) []cdx.Component {
	parts := []cdx.Component{}
	var lock struct {
		Packages map[string]struct {
			Name      string `json:"name"`
			Version   string `json:"version"`
			Integrity string `json:"integrity"`
			Dev       bool   `json:"dev"`
			Link      bool   `json:"link"`
		} `json:"packages"`
	}
	b, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), b) // Windows editors may add a byte order mark
	if err != nil || json.Unmarshal(b, &lock) != nil {
		return parts
	}
	for place, p := range lock.Packages {
		i := strings.LastIndex(place, "node_modules/")
		if i < 0 || p.Link || p.Version == "" { // skip the project itself and its linked packages
			continue
		}
		name := cmp.Or(p.Name, place[i+len("node_modules/"):]) // Name is set for an aliased package
		c := library(packageurl.TypeNPM, name, p.Version, cdx.Property{Name: "penstock:npm:integrity", Value: p.Integrity})
		if p.Dev {
			c.Scope = cdx.ScopeExcluded
			c.BOMRef += "#dev"
		}
		parts = append(parts, c)
	}
	return parts
}
