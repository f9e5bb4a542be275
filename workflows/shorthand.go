package workflows

// TriggerShorthand holds the plain keys of a trigger. Package parse replaces them with
// Event, When and Inputs, so they are set only in a WorkflowTemplate.
type TriggerShorthand struct {
	On          string   `yaml:"on" json:"on,omitempty" validate:"omitempty,oneof=merge push tag release image"` // instead of event: what starts a run
	Repository  string   `yaml:"repository" json:"repository,omitempty"`                                         // with on: the repository's name at its Git provider, such as acme/shop; default: the path in spec.repository
	Branch      Patterns `yaml:"branch" json:"branch,omitempty"`                                                 // with on: branch names or globs; default: the repository's default branch
	Paths       Patterns `yaml:"paths" json:"paths,omitempty"`                                                   // with on: merge or push; globs, of which a changed file must match one. A leading ! excludes files
	Tag         Patterns `yaml:"tag" json:"tag,omitempty"`                                                       // with on: tag, release or image; tag names or globs; default: every tag
	Image       string   `yaml:"image" json:"image,omitempty"`                                                   // with on: image; the image's name, without a tag
	Forks       bool     `yaml:"forks" json:"forks,omitempty"`                                                   // with on: also accept changes that come from a fork
	Prereleases bool     `yaml:"prereleases" json:"prereleases,omitempty"`                                       // with on: release; also accept pre-releases
}

// WorkflowShorthand holds the keys of a workflow that package parse expands into inputs
// and states, so they are set only in a WorkflowTemplate.
type WorkflowShorthand struct {
	Repository *Data             `yaml:"repository" json:"repository,omitempty"` // URL of the source repository. It adds the input commit, and tasks and triggers inherit both
	Secrets    []string          `yaml:"secrets" json:"secrets,omitempty"`       // secrets that each deployment, and each task with an environment, gets unless it lists its own
	Steps      map[string]*State `yaml:"steps" json:"steps,omitempty"`           // states that run in the order in which they are written. A failure ends the run
}

// Patterns is a list of globs. A single glob may be written without a list.
type Patterns []string
