package parse

import (
	"fmt"
	"net/url"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// triggerKinds maps each value of on to its event type and the keys that it accepts
// besides branch and forks.
var triggerKinds = map[string]struct {
	event string
	keys  []string
}{
	"merge":   {"dev.cdevents.change.merged.*", []string{"repository", "paths"}},
	"push":    {"dev.cdeventsx.penstock-branch.pushed.*", []string{"repository", "paths"}},
	"tag":     {"dev.cdeventsx.penstock-tag.created.*", []string{"repository", "tag"}},
	"release": {"dev.cdeventsx.penstock-release.published.*", []string{"repository", "tag", "prereleases"}},
	"image":   {"dev.cdevents.artifact.published.*", []string{"repository", "tag", "image"}},
}

// eventField is the prefix of the fields that triggers with plain keys read.
const eventField = "event.data.customData."

// anyBranch is the value of branch that accepts every branch.
const anyBranch = "**"

// triggerExpander expands the plain keys of one trigger. Its conditions read fields
// without a default, so an event that lacks one is rejected with the field's name.
type triggerExpander struct {
	*shorthandExpander
	workflows.TriggerShorthand
	node       *yaml.Node
	path       string
	written    map[string]keyValueNodes // the plain keys
	conditions []string
}

func (x *shorthandExpander) expandTriggers() {
	for i, node := range itemsOf(valueOf(x.spec, "triggers")) {
		if hasKeyOf[workflows.TriggerShorthand](node) {
			t := &triggerExpander{shorthandExpander: x, node: node, path: indexPath("spec.triggers", i), written: map[string]keyValueNodes{}}
			t.expand()
		}
	}
}

func (t *triggerExpander) expand() {
	before := len(t.problems)
	if t.takePlainKeys(); !Failed(t.problems[before:]) {
		t.checkKeys()
	}
	if Failed(t.problems[before:]) {
		t.invalidPaths = append(t.invalidPaths, t.path)
		return
	}
	t.matchRepository()
	switch t.On {
	case "merge", "push":
		t.matchBranch()
		t.matchPaths()
	case "tag", "release":
		t.matchPatterns("tag", t.Tag)
		t.verifyBranchInBuild()
		t.passField("tag")
	case "image":
		t.matchImage()
		t.matchBranch()
	}
	if t.On == "release" && !t.Prereleases { // GitLab has no pre-releases and omits the field
		t.conditions = append(t.conditions, "!"+eventField+"?prerelease.orValue(false)")
	}
	if !t.Forks {
		t.conditions = append(t.conditions, eventField+"fork == false")
	}
	t.passField("commit")
	t.writeEventAndCondition()
}

// takePlainKeys moves the plain keys from the tree to t.
func (t *triggerExpander) takePlainKeys() {
	plain := mappingAt(t.node)
	for _, name := range yamlKeys(reflect.TypeFor[workflows.TriggerShorthand]()) {
		if taken, _ := t.takeKey(t.node, t.path, name); taken.key != nil {
			t.written[name], plain.Content = taken, append(plain.Content, taken.key, taken.value)
		}
	}
	t.decodeValue(plain, reflect.ValueOf(&t.TriggerShorthand).Elem(), t.path)
}

// reject reports an error at the value of a plain key, or at on if the key is missing.
func (t *triggerExpander) reject(key, code, hint, format string, args ...any) {
	at, ok := t.written[key]
	if !ok {
		at = t.written["on"]
	}
	t.errorAt(at.value, workflows.Join(t.path, key), code, fmt.Sprintf(format, args...), hint)
}

func (t *triggerExpander) checkKeys() {
	kinds := sortedKeys(triggerKinds)
	kind, known := triggerKinds[t.On]
	if _, ok := t.written["on"]; !ok {
		key := sortedKeys(t.written)[0]
		t.reject(key, "misplaced-key", "replace event with on: "+render.Or(kinds)+"; or use when", "%s is valid only in a trigger with on", key)
		return
	}
	if !known {
		t.reject("on", "wrong-value", suggestOr(t.On, kinds, "for other events, use event and when"), "on must be %s, but is %q", render.Or(kinds), t.On)
		return
	}
	for _, key := range []string{"event", "schedule"} {
		if hasAnyKey(t.node, key) {
			t.reject("on", "two-triggers", "split it into two triggers", "on and %s cannot both be set", key)
		}
	}
	valid := append([]string{"branch", "forks"}, kind.keys...)
	for _, key := range sortedKeys(t.written) {
		switch value := t.written[key].value; {
		case key == "on":
		case !slices.Contains(valid, key):
			t.reject(key, "misplaced-key", "valid keys: "+strings.Join(valid, ", "), "%s is not allowed in a trigger with on: %s", key, t.On)
		case textOf(value) == "" && len(itemsOf(value)) == 0:
			t.reject(key, "empty-value", "add a value, or remove the key", "%s has no value", key)
		case slices.ContainsFunc(append([]*yaml.Node{value}, itemsOf(value)...), func(n *yaml.Node) bool { return strings.Contains(n.Value, "${{") }):
			t.reject(key, "wrong-value", "use when for an expression", "%s must be a constant", key)
		}
	}
}

func (t *triggerExpander) matchRepository() {
	name := t.Repository
	switch {
	case strings.Contains(name, ":") || !isLiteralGlob(name):
		t.reject("repository", "wrong-value", "use its name at the Git provider, such as acme/shop", "the repository of a trigger cannot be a URL or a glob")
	case name == "" && t.On == "image": // the image's name identifies the project
		return
	case name == "":
		if name = providerRepositoryName(textOf(t.repository)); name == "" {
			t.reject("repository", "missing", "add repository: acme/shop to the trigger, or set spec.repository to a constant URL", "the trigger names no repository")
		}
		t.matchHost()
	}
	t.conditions = append(t.conditions, eventField+"repository == "+strconv.Quote(name))
}

// matchHost rejects the events of another provider that has a repository of the same
// name. Events from connections have the clone URL; those that a CI job publishes may not.
func (t *triggerExpander) matchHost() {
	if host, _ := splitRepositoryAddress(textOf(t.repository)); strings.Contains(host, ".") { // an SSH alias says nothing about the host
		host = strings.TrimPrefix(strings.TrimPrefix(host, "ssh."), "altssh.") // the SSH-over-443 hosts of GitHub and GitLab
		pattern := strconv.Quote(`(?i)^$|^([a-z+]+://)?([^/@]*@)?` + regexp.QuoteMeta(host) + `[:/]`)
		t.conditions = append(t.conditions, eventField+`?url.orValue("").matches(`+pattern+")")
	}
}

// splitRepositoryAddress returns the host and path of a URL, or no host and the last
// element of a local path.
func splitRepositoryAddress(address string) (host, name string) {
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		return u.Hostname(), u.Path
	}
	if host, rest, ok := strings.Cut(address, ":"); ok && !strings.Contains(host, "/") { // git@host:path
		return host[strings.LastIndexByte(host, '@')+1:], rest
	}
	return "", path.Base(address)
}

// providerRepositoryName returns the name that events use for the repository at an
// address: the path of a URL, or the last element of a local path.
func providerRepositoryName(address string) string {
	if address == "" || strings.Contains(address, "${{") {
		return ""
	}
	_, name := splitRepositoryAddress(address)
	return strings.TrimSuffix(strings.Trim(name, "/"), ".git")
}

func (t *triggerExpander) matchBranch() {
	switch {
	case len(t.Branch) == 0:
		t.conditions = append(t.conditions, eventField+"branch == "+eventField+"defaultBranch")
	case t.On != "image" || !slices.Equal(t.Branch, []string{anyBranch}): // an image that was built from a tag has no branch
		t.matchPatterns("branch", t.Branch)
	}
}

// matchPatterns requires the event's field to match one of the globs, if there are any.
func (t *triggerExpander) matchPatterns(field string, globs []string) {
	if len(globs) == 1 && isLiteralGlob(globs[0]) && globs[0] != "" && globs[0][0] != '!' {
		t.conditions = append(t.conditions, eventField+field+" == "+strconv.Quote(globs[0]))
	} else if len(globs) > 0 {
		t.conditions = append(t.conditions, matchesCall(eventField+field, t.alternatives(field, globs)))
	}
}

// alternatives returns a regular expression for the globs of a key.
func (t *triggerExpander) alternatives(key string, globs []string) string {
	parts := make([]string, len(globs))
	for i, glob := range globs {
		var err error
		switch parts[i], err = globToRegexp(glob); {
		case err != nil:
			t.reject(key, "bad-pattern", "", "invalid glob %q: %v", glob, err)
		case strings.HasPrefix(glob, "!"):
			t.reject(key, "bad-pattern", "use when to exclude it", "invalid glob %q: only paths can start with one !", glob)
		case glob == "" || strings.HasPrefix(glob, "/") || strings.HasPrefix(glob, "./"):
			t.reject(key, "bad-pattern", "", "invalid glob %q: it cannot be empty or start with / or ./", glob)
		case key == "paths" && strings.HasSuffix(glob, "/"):
			parts[i] += ".*"
		case key == "paths" && isLiteralGlob(glob): // a file or a directory
			parts[i] += "(/.*)?"
		}
	}
	return "(" + strings.Join(parts, "|") + ")"
}

// matchesCall returns CEL that is true if all of subject matches a regular expression.
func matchesCall(subject, re string) string {
	return subject + ".matches(" + strconv.Quote("(?s)^"+re+"$") + ")"
}

func (t *triggerExpander) matchPaths() {
	var included, excluded, tests []string
	for _, glob := range t.Paths {
		if rest, ok := strings.CutPrefix(glob, "!"); ok {
			excluded = append(excluded, rest)
		} else {
			included = append(included, glob)
		}
	}
	if len(included) > 0 {
		tests = append(tests, matchesCall("p", t.alternatives("paths", included)))
	}
	if len(excluded) > 0 {
		tests = append(tests, "!"+matchesCall("p", t.alternatives("paths", excluded)))
	}
	if len(tests) > 0 {
		t.conditions = append(t.conditions, eventField+"paths.exists(p, "+strings.Join(tests, " && ")+")")
	}
}

func (t *triggerExpander) matchImage() {
	if t.Image == "" || !isLiteralGlob(t.Image) || strings.ContainsAny(path.Base(t.Image), ":@") {
		t.reject("image", "wrong-value", "add image: registry.acme.example/shop, and put tags under tag", "the trigger needs the name of one image, without a tag or digest")
		return
	}
	name := regexp.QuoteMeta(t.Image)
	t.conditions = append(t.conditions, matchesCall(eventField+"image", name+"[:@][^/]+")) // without a slash, so that a host and port cannot pass for a name and tag
	if len(t.Tag) > 0 {
		t.conditions = append(t.conditions, matchesCall(eventField+"image", name+":"+t.alternatives("tag", t.Tag)+"(@.+)?"))
	}
	t.declareInput("image", "description", "image with its tag or digest")
	t.passField("image")
}

// verifyBranchInBuild makes the build fail unless the tagged commit is on the trigger's
// branch. Events for tags and releases do not say which branches contain the commit.
func (t *triggerExpander) verifyBranchInBuild() {
	on, branch := t.written["on"].value, "${{ "+eventField+"defaultBranch }}"
	switch {
	case slices.Equal(t.Branch, []string{anyBranch}):
		return
	case len(t.Branch) > 1 || len(t.Branch) == 1 && (!isLiteralGlob(t.Branch[0]) || t.Branch[0] == ""):
		t.reject("branch", "wrong-value", "name one branch, or use '**' for any branch", "a trigger with on: %s cannot have a list or a glob as its branch", t.On)
		return
	case len(t.buildInputs) == 0:
		t.reject("branch", "unverified-branch", "set spec.repository and add a build task that inherits it, or set branch: '**' to accept a tag on any branch",
			"no build task can verify which branch the tag is on")
		return
	case t.unverifiedWork() != "":
		t.reject("branch", "unverified-branch", "put a required build first, or set branch: '**' to accept a tag on any branch", "%s", t.unverifiedWork())
		return
	case len(t.Branch) == 1:
		branch = t.Branch[0]
	default:
		t.conditions = append(t.conditions, eventField+`defaultBranch != ""`)
	}
	t.declareInput("branch", "default", "", "description", "branch that must contain the commit")
	setDefault(ensureMapping(t.node, "inputs", on), "branch", textAt(on, branch), "")
	for _, with := range t.buildInputs {
		setDefault(with, "branch", textAt(on, "${{ inputs.branch }}"), "on: "+t.On)
	}
}

// unverifiedWork returns why a run could use an environment although no build has
// verified its branch, or "". It reads the states in the order of the file.
func (t *triggerExpander) unverifiedWork() string {
	states := valueOf(t.spec, "states")
	if states == nil || states.Kind != yaml.MappingNode {
		return ""
	}
	for state := range slices.Chunk(states.Content, 2) {
		bodies := append([]*yaml.Node{state[1], valueOf(valueOf(state[1], "forEach"), "do")}, valuesOf(valueOf(state[1], "parallel"))...)
		verifies := slices.ContainsFunc(bodies, func(b *yaml.Node) bool {
			return slices.Contains(t.buildInputs, valueOf(b, "with")) && textOf(valueOf(b, "optional")) != "true"
		})
		for _, b := range bodies {
			if hasAnyKey(b, "environment", "deploy", "release") && !slices.Contains(t.buildInputs, valueOf(b, "with")) {
				return fmt.Sprintf("state %q uses an environment before a build has verified which branch the tag is on", state[0].Value)
			}
		}
		if verifies && !hasAnyKey(state[1], "minSuccesses") && !slices.Contains([]string{"any", "race"}, textOf(valueOf(state[1], "join"))) {
			return ""
		}
	}
	return "the run can continue without its build, so nothing verifies which branch the tag is on"
}

// declareInput adds a string input to the workflow unless it has one of that name.
func (t *triggerExpander) declareInput(name string, pairs ...string) {
	on := t.written["on"].value
	setDefault(ensureMapping(t.spec, "inputs", on), name, mappingAt(on, append([]string{"type", "string"}, pairs...)...), "on: "+t.On)
}

// passField sets an input from the event's field of the same name, if the workflow has
// that input and the trigger does not set it.
func (t *triggerExpander) passField(name string) {
	on, input := t.written["on"].value, valueOf(valueOf(t.spec, "inputs"), name)
	if input == nil || hasAnyKey(valueOf(t.node, "inputs"), name) {
		return
	}
	if hasAnyKey(input, "default") { // otherwise an event without the field would release the default
		t.conditions = append(t.conditions, eventField+name+` != ""`)
	}
	setDefault(ensureMapping(t.node, "inputs", on), name, textAt(on, "${{ "+eventField+name+" }}"), "")
}

// writeEventAndCondition adds event and when to the trigger. A when that the user wrote
// must be true as well.
func (t *triggerExpander) writeEventAndCondition() {
	on := t.written["on"].value
	event, when := textAt(on, triggerKinds[t.On].event), textAt(on, "")
	setLineComment(event, "on: "+t.On)
	if own, _ := t.takeKey(t.node, t.path, "when"); own.value != nil {
		var e workflows.Expr
		t.decodeValue(own.value, reflect.ValueOf(&e).Elem(), t.path+".when")
		source := strings.TrimSpace(e.Source)
		if strings.Contains(source, "//") { // a comment would hide the parenthesis
			source += "\n"
		}
		when = textAt(own.value, "")
		t.conditions = append(t.conditions, "("+source+")")
	}
	when.Value = strings.Join(t.conditions, " && ")
	t.node.Content = slices.Insert(t.node.Content, 0, textAt(on, "event"), event, textAt(when, "when"), when)
}
