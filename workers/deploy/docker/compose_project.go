package docker

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// An environment claims its Compose project with an empty volume. The claim outlives
// the containers, as the project's data does, so that the environment finds its data
// again and no other environment takes it.
const (
	roleClaim         = "project"
	labelClaimed      = "penstock.project"
	labelAdopted      = "penstock.adopted" // "true" if the project existed before the claim
	claimVolumePrefix = "penstock-project-"
)

// generatedProject returns a project name that is unique to the environment. Earlier
// releases used it for every stack.
func (s envScope) generatedProject() string { return strings.ReplaceAll(s.resourceName(), ".", "") }

var generatedProjectPattern = regexp.MustCompile(`^penstock-.+-[0-9a-f]{6}$`)

func scopeFromLabels(labels map[string]string) envScope {
	return envScope{labels[labelInstallation], labels[labelEnvironment]}
}

// findProject returns the environment's Compose project, or "" if it has none yet.
func (s *composeStack) findProject(ctx context.Context) (string, error) {
	if s.project != "" {
		return s.project, nil
	}
	projects, err := s.listProjects(ctx)
	s.project = projects.findOwn(s.envScope)
	return s.project, err
}

// hostProject describes a Compose project on a Docker host.
type hostProject struct {
	owner      envScope // zero if no environment uses the project
	claimed    bool
	adopted    bool
	containers []map[string]string // the labels of each container
	volumes    []string            // sorted keys in the Compose file
}

func (p hostProject) exists() bool { return len(p.containers)+len(p.volumes) > 0 }

func (p hostProject) hasOwner() bool { return p.owner != envScope{} }

// hostProjects is the Compose projects on a Docker host, by name.
type hostProjects map[string]hostProject

func (s *composeStack) listProjects(ctx context.Context) (hostProjects, error) {
	containers, err := s.engine.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: client.Filters{}.Add("label", labelProject)})
	if err != nil {
		return nil, err
	}
	volumes, err := s.engine.VolumeList(ctx, client.VolumeListOptions{})
	if err != nil {
		return nil, err
	}
	all := hostProjects{}
	for _, x := range containers.Items {
		if x.Labels[labelOneOff] == "True" {
			continue
		}
		p := all[x.Labels[labelProject]]
		p.containers = append(p.containers, x.Labels)
		if x.Labels[labelRole] == roleStack {
			p.owner = scopeFromLabels(x.Labels)
		}
		all[x.Labels[labelProject]] = p
	}
	for _, v := range volumes.Items {
		name := cmp.Or(v.Labels[labelClaimed], v.Labels[labelProject])
		p := all[name]
		switch {
		case name == "":
			continue
		case v.Labels[labelRole] == roleClaim:
			p.owner, p.claimed, p.adopted = scopeFromLabels(v.Labels), true, v.Labels[labelAdopted] == "true"
		case v.Name == name+"_"+v.Labels[labelVolume]: // a volume with a fixed name is the same in every project
			p.volumes = append(p.volumes, v.Labels[labelVolume])
			slices.Sort(p.volumes)
		}
		all[name] = p
	}
	return all, nil
}

// findOwn returns the project of an environment, or "".
func (all hostProjects) findOwn(env envScope) (own string) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if p := all[name]; p.owner == env && (own == "" || len(p.containers) > 0) {
			own = name
		}
	}
	if p := all[env.generatedProject()]; own == "" && p.exists() && !p.hasOwner() {
		return env.generatedProject()
	}
	return own
}

// projectChoice holds the facts that determine the project of a deployment.
type projectChoice struct {
	env        envScope
	projects   hostProjects
	setting    string   // the target's project setting
	preferred  string   // the name that Compose would choose
	files      []string // the stack's Compose files
	volumes    []string // sorted keys of the volumes that are named after the project
	wasStopped bool     // the environment's last attempt removed its containers
}

// choose returns the project to deploy to. It fails if that could take over another
// stack, or start without the stack's data.
func (c projectChoice) choose() (string, error) {
	current := c.projects.findOwn(c.env)
	own, preferred := c.projects[current], c.projects[c.preferred]
	switch {
	case current != "" && current == cmp.Or(c.setting, c.preferred):
		return current, nil
	case c.setting != "" && len(own.containers) > 0:
		return "", invalidTargetf("environment %[1]s is running as Compose project %[2]s; set project: %[2]s, or run penstock environments stop %[1]s before switching to %[3]s, which has its own volumes", c.env.environment, current, c.setting)
	case c.setting != "":
		return c.setting, c.checkAvailable(c.setting)
	case len(own.containers) > 0, c.wasStopped && len(own.volumes) > 0:
		return current, nil
	case len(own.volumes) > 0 && len(preferred.volumes) > 0 && !preferred.hasOwner():
		return "", ambiguousProjectf("Compose projects %s and %s both have volumes for this stack; set project in the target to the one that has the data", current, c.preferred)
	case len(own.volumes) > 0:
		return current, nil
	case c.wasStopped && (preferred.hasOwner() || !preferred.exists()):
		return cmp.Or(current, c.env.generatedProject()), nil
	}
	return c.chooseFirst()
}

// chooseFirst returns the project for an environment that has no containers, no
// volumes and no project setting.
func (c projectChoice) chooseFirst() (string, error) {
	name, p := c.preferred, c.projects[c.preferred]
	if p.hasOwner() && p.owner.installation == c.env.installation && !p.adopted {
		name = c.env.generatedProject() // environments that share a file get separate stacks
		p = c.projects[name]
	}
	if err := c.checkAvailable(name); err != nil {
		return "", err
	}
	for _, labels := range p.containers {
		if dir := labels[labelWorkingDir]; !isSameFile(dir, filepath.Dir(c.files[0])) {
			return "", ambiguousProjectf("Compose project %[1]s was started from another directory (%[2]s); set project: %[1]s in the target to take it over, or another name for a separate stack", name, cmp.Or(dir, "unknown"))
		}
	}
	for _, otherName := range slices.Sorted(maps.Keys(c.projects)) {
		other := c.projects[otherName]
		sameFile := slices.ContainsFunc(other.containers, func(labels map[string]string) bool {
			return slices.ContainsFunc(configFiles(labels), func(file string) bool { return isSameFile(file, c.files[0]) })
		})
		switch {
		case otherName == name:
		case other.owner.installation == c.env.installation:
			if sameFile && p.exists() {
				return "", ambiguousProjectf("Compose project %[1]s already exists and may hold the data of environment %[2]s, which uses the same file; set project: %[1]s in the target to take it over, or another name for a separate stack", name, other.owner.environment)
			}
		case other.hasOwner() && other.owner.environment != c.env.environment, c.isGeneratedForOtherEnvironment(otherName):
		case sameFile:
			return "", ambiguousProjectf("%s already has containers in Compose project %[2]s; set project: %[2]s in the target to take them over, or project: %[3]s for a separate stack", c.files[0], otherName, name)
		case len(p.volumes) == 0 && len(c.volumes) > 0 && len(other.containers) == 0 && slices.Equal(other.volumes, c.volumes):
			return "", ambiguousProjectf("Compose project %[1]s has volumes that match this stack (%[2]s); set project: %[1]s in the target to use their data, or project: %[3]s to start with empty volumes", otherName, render.And(other.volumes), name)
		}
	}
	return name, nil
}

// isGeneratedForOtherEnvironment reports whether Penstock generated a project name
// for an environment with another name, in any installation.
func (c projectChoice) isGeneratedForOtherEnvironment(name string) bool {
	own, hashLength := c.env.generatedProject(), len(c.env.shortHash())
	return generatedProjectPattern.MatchString(name) && name[:len(name)-hashLength] != own[:len(own)-hashLength]
}

// checkAvailable returns an error if a project belongs to another environment, or
// was started with files that the deployment would drop.
func (c projectChoice) checkAvailable(name string) error {
	p := c.projects[name]
	if p.hasOwner() && p.owner != c.env {
		return projectTakenError(name, p, c.env)
	}
	for _, labels := range p.containers {
		for _, file := range configFiles(labels) {
			generated, _ := filepath.Match(tempFilePattern, filepath.Base(file))
			if !generated && !slices.ContainsFunc(c.files, func(own string) bool { return filepath.Base(own) == filepath.Base(file) }) {
				return ambiguousProjectf("Compose project %s was started with %s, which the target does not include; list all of its files under compose, or set project to another name for a separate stack", name, file)
			}
		}
	}
	return nil
}

func projectTakenError(name string, p hostProject, env envScope) error {
	owner, release := "environment "+p.owner.environment, "remove that environment's containers"
	if p.owner.installation != env.installation {
		owner += " of another Penstock installation"
	}
	if p.claimed {
		release += " and run docker volume rm " + claimVolumePrefix + name
	}
	return ambiguousProjectf("Compose project %s belongs to %s; set project in the target to another name for a separate stack, or, to take over its data, %s", name, owner, release)
}

func ambiguousProjectf(format string, args ...any) error {
	return &deploy.Failure{Code: "project_conflict", Message: fmt.Sprintf(format, args...)}
}

// configFiles returns the Compose files that a container was created from.
func configFiles(labels map[string]string) (files []string) {
	for file := range strings.SplitSeq(labels[labelConfigFiles], ",") {
		if file != "" {
			files = append(files, absolutePath(labels[labelWorkingDir], file))
		}
	}
	return files
}

// selectProject chooses and claims the project to deploy to.
func (c *stackDeployment) selectProject(ctx context.Context, wasStopped bool) error {
	projects, err := c.listProjects(ctx)
	if err != nil {
		return err
	}
	preferred := cmp.Or(c.config.Project, c.model.Name)
	name, err := projectChoice{env: c.envScope, projects: projects, setting: c.config.Project, preferred: preferred, files: c.files,
		volumes: c.model.projectVolumes(preferred), wasStopped: wasStopped}.choose()
	if err != nil {
		return err
	}
	p := projects[name]
	existing := name == projects.findOwn(c.envScope)
	if existing && !p.claimed {
		if err := c.checkOverridesKeepData(ctx); err != nil {
			return err
		}
	}
	if err := c.claimProject(ctx, name, p.exists() && !existing); err != nil {
		return err
	}
	for otherName, other := range projects {
		if other.claimed && other.owner == c.envScope && otherName != name {
			if _, err := c.engine.VolumeRemove(ctx, claimVolumePrefix+otherName, client.VolumeRemoveOptions{}); err != nil {
				return err
			}
		}
	}
	c.project = name
	verb := "using"
	if p.exists() && !existing {
		verb = "taking over"
	}
	c.reporter.Note(fmt.Sprintf("%s Compose project %s with %s", verb, name, render.And(c.files)))
	return nil
}

// claimProject reserves a project for the environment. Creating a volume that exists
// returns its original labels, so only one of two concurrent claims succeeds.
func (s *composeStack) claimProject(ctx context.Context, name string, adopted bool) error {
	labels := s.roleLabels(roleClaim)
	labels[labelClaimed], labels[labelAdopted] = name, strconv.FormatBool(adopted)
	created, err := s.engine.VolumeCreate(ctx, client.VolumeCreateOptions{Name: claimVolumePrefix + name, Labels: labels})
	if err != nil {
		return err
	}
	if owner := scopeFromLabels(created.Volume.Labels); owner != s.envScope {
		return &deploy.Failure{Code: "project_conflict", Retryable: true, Message: fmt.Sprintf("environment %s claimed Compose project %s at the same time; deploy again", owner.environment, name)}
	}
	return nil
}

// checkOverridesKeepData returns an error if files that earlier releases ignored
// would replace the mounts of a stack that one of those releases deployed.
func (c *stackDeployment) checkOverridesKeepData(ctx context.Context) error {
	if c.config.Compose.isList || len(c.files) == 1 {
		return nil
	}
	base, err := c.readModel(ctx, c.config.Compose.paths)
	if err != nil || c.model.keepsMountsOf(base) {
		return err
	}
	return ambiguousProjectf("the stack was deployed from %[1]s alone, and its override files change its volumes; set compose: [%[1]s] to keep the current volumes, or compose: [%[2]s] to switch", c.config.Compose.mainFile(), strings.Join(c.files, ", "))
}
