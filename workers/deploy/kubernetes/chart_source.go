package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/yaml"
)

// chartFile is the part of Chart.yaml that Penstock reads.
type chartFile struct {
	Name         string
	Dependencies []chartDependency
}

type chartDependency struct{ Name, Repository string }

func readChartFile(dir string) (chart chartFile, err error) {
	for _, name := range []string{"Chart.yaml", "requirements.yaml"} { // charts of API version 1 list their dependencies in the second
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err == nil {
			err = yaml.Unmarshal(text, &chart)
		}
		if err != nil && (name == "Chart.yaml" || !errors.Is(err, fs.ErrNotExist)) {
			return chart, manifestErrorf("%s: %v", name, err)
		}
	}
	return chart, nil
}

// pullChart downloads the target's chart and returns its directory.
func (s *manifestSource) pullChart(ctx context.Context, helm *helmClient) (string, error) {
	version, err := s.expand(s.ChartVersion)
	if err != nil {
		return "", err
	}
	dir, ref := filepath.Join(s.request.Job.Dir, "chart"), s.Chart
	flags, names, err := s.configureRepositories(ctx, helm, []string{s.ChartRepository, s.Chart})
	if err != nil {
		return "", err
	}
	if s.ChartRepository != "" {
		ref = names[s.ChartRepository] + "/" + s.Chart
		if _, err := helm.run(ctx, slices.Concat([]string{"repo", "update"}, flags[:2])...); err != nil {
			return "", err
		}
	}
	if _, err := helm.run(ctx, slices.Concat([]string{"pull", ref, "--version=" + version, "--untar", "--untardir=" + dir}, flags)...); err != nil {
		return "", err
	}
	found, _ := filepath.Glob(filepath.Join(dir, "*", "Chart.yaml")) // fails only for an invalid pattern
	if len(found) != 1 {
		return "", manifestErrorf("%s does not contain exactly one chart", s.Chart)
	}
	return filepath.Dir(found[0]), nil
}

// maxDependencyDepth limits chains of file:// dependencies, which may be circular.
const maxDependencyDepth = 10

// buildDependencies returns the directory of the chart with all its dependencies. If
// some are missing, that is a copy, because the original may be the user's.
func (s *manifestSource) buildDependencies(ctx context.Context, helm *helmClient, dir string) (string, error) {
	chart, err := readChartFile(dir)
	if err != nil || !lacksDependencies(dir, chart) {
		return dir, err
	}
	s.reporter.Progress("fetching the chart's dependencies")
	return s.buildChartCopy(ctx, helm, dir, 0)
}

func lacksDependencies(dir string, chart chartFile) bool {
	entries, _ := os.ReadDir(filepath.Join(dir, "charts")) // a missing directory has no entries
	return slices.ContainsFunc(chart.Dependencies, func(d chartDependency) bool {
		return d.Repository != "" && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
			version, ok := strings.CutPrefix(e.Name(), d.Name+"-")
			return e.Name() == d.Name || ok && strings.IndexAny(version, "v0123456789") == 0
		})
	})
}

// buildChartCopy copies a chart and its local dependencies, keeping their relative
// paths, and runs helm dependency build in the copy.
func (s *manifestSource) buildChartCopy(ctx context.Context, helm *helmClient, dir string, depth int) (string, error) {
	copied := filepath.Join(s.request.Job.Dir, "charts", strings.TrimPrefix(dir, filepath.VolumeName(dir)))
	chart, err := readChartFile(dir)
	if err != nil {
		return "", err
	}
	if depth > maxDependencyDepth {
		return "", manifestErrorf("chart %s depends on itself", chart.Name)
	}
	if !hasFile(copied, "Chart.yaml") {
		if err := copyChart(dir, copied); err != nil {
			return "", manifestErrorf("cannot copy chart %s: %v", chart.Name, err)
		}
	}
	if !lacksDependencies(copied, chart) {
		return copied, nil
	}
	var repositories []string
	for _, d := range chart.Dependencies {
		if local, ok := strings.CutPrefix(d.Repository, "file://"); ok && !filepath.IsAbs(local) {
			if _, err := s.buildChartCopy(ctx, helm, filepath.Join(dir, local), depth+1); err != nil {
				return "", err
			}
		}
		repositories = append(repositories, d.Repository)
	}
	flags, _, err := s.configureRepositories(ctx, helm, repositories)
	if err == nil {
		_, err = helm.run(ctx, slices.Concat([]string{"dependency", "build", copied}, flags)...)
	}
	return copied, err
}

// copyChart copies a chart's files. Like Helm, it follows symlinks.
func copyChart(from, to string) error {
	entries, err := os.ReadDir(from)
	if err == nil {
		err = os.MkdirAll(to, 0o700)
	}
	for _, e := range entries {
		if err != nil || e.Name() == ".git" {
			continue
		}
		source, target := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		var info fs.FileInfo
		if info, err = os.Stat(source); err == nil && info.IsDir() {
			err = copyChart(source, target)
		} else if err == nil && info.Mode().IsRegular() {
			var text []byte
			if text, err = os.ReadFile(source); err == nil {
				err = os.WriteFile(target, text, 0o600)
			}
		}
	}
	return err
}

// configureRepositories writes a Helm repository list for the task, with the logins
// that the worker's user has added. It returns the flags that select it, of which the
// first two suit every command, and the name of each URL.
func (s *manifestSource) configureRepositories(ctx context.Context, helm *helmClient, locations []string) (flags []string, names map[string]string, err error) {
	var known, needed struct {
		Repositories []map[string]any `json:"repositories"`
	}
	path, err := helm.run(ctx, "env", "HELM_REPOSITORY_CONFIG")
	if err != nil {
		return nil, nil, err
	}
	if text, err := os.ReadFile(strings.TrimSpace(string(path))); err == nil {
		if err := yaml.Unmarshal(text, &known); err != nil {
			return nil, nil, manifestErrorf("the worker's Helm repository list: %v", err)
		}
	}
	file := filepath.Join(s.request.Job.Dir, "repositories.yaml")
	flags, names = []string{"--repository-config=" + file, "--repository-cache=" + filepath.Join(s.request.Job.Dir, "repositories")}, map[string]string{}
	for _, location := range locations {
		i := slices.IndexFunc(known.Repositories, func(r map[string]any) bool {
			return strings.TrimSuffix(fmt.Sprint(r["url"]), "/") == strings.TrimSuffix(location, "/") || location == "@"+nameOf(r) || location == "alias:"+nameOf(r)
		})
		entry := map[string]any{"name": fmt.Sprint("penstock-", len(names)), "url": location}
		switch u, err := url.Parse(location); {
		case names[location] != "":
			continue
		case i >= 0:
			entry = known.Repositories[i]
		case err == nil && u.Scheme == "oci" && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()): // as for images
			flags = append(flags, "--plain-http")
			continue
		case err != nil || u.Host == "" || u.Scheme == "oci" || u.Scheme == "file":
			continue
		}
		names[location], needed.Repositories = nameOf(entry), append(needed.Repositories, entry)
	}
	text, err := json.Marshal(needed)
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	return flags, names, err
}

// valuesFlags returns the flags that pass the target's values to a chart. The
// environment's config takes precedence over the files.
func (s *manifestSource) valuesFlags(l *manifestLocation) (flags []string, err error) {
	for _, file := range s.Values {
		flags = append(flags, "--values="+filepath.Join(l.valuesDir, file))
	}
	if len(s.request.Config) == 0 {
		return flags, nil
	}
	file := filepath.Join(s.request.Job.Dir, "config.json")
	return append(flags, "--values="+file), writeJSON(file, s.request.Config)
}

func writeJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}
