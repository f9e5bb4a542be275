package workflows

import "strings"

// maxNamedArtifacts is how many named artifacts one deployment can have.
const maxNamedArtifacts = 20

// artifactValues returns the named artifacts in the order of their names, or the
// single artifact, which is nil for a deployment with resume.
func (d *Deploy) artifactValues() []*Data {
	if len(d.Artifacts) == 0 {
		return []*Data{d.Artifact}
	}
	values := make([]*Data, 0, len(d.Artifacts))
	for _, name := range sortedKeys(d.Artifacts) {
		values = append(values, d.Artifacts[name])
	}
	return values
}

// checkNamedArtifacts checks the artifacts key of the deployment at path.
func (k *docChecker) checkNamedArtifacts(path string, d *Deploy) {
	at := path + ".artifacts"
	switch {
	case d.Artifacts == nil:
		return
	case d.Artifact != nil:
		k.errorAtKey(at, "misplaced-key", "keep one of them; artifact: null removes the one from a template", "artifact and artifacts cannot both be set")
		return
	case len(d.Artifacts) == 0:
		k.errorAtKey(at, "too-few", "list each artifact by name: {web: '${{ build.digest }}'}", "artifacts is empty")
		return
	case len(d.Artifacts) > maxNamedArtifacts:
		k.errorAtKey(at, "too-many", "deploy them in several states", "a deployment can have at most %d artifacts, but this one has %d", maxNamedArtifacts, len(d.Artifacts))
		return
	}
	byVariable := map[string]string{} // targets pass each name in an uppercase environment variable
	for _, name := range sortedKeys(d.Artifacts) {
		entry, variable := Join(at, name), strings.ToUpper(name)
		switch data := d.Artifacts[name]; {
		case CheckField(name) != "":
			k.checkFieldName(entry, name)
		case byVariable[variable] != "":
			k.errorAtKey(entry, "repeated-name", "rename one of them", "artifact names %q and %q differ only in case, so they would share an environment variable", byVariable[variable], name)
		case data == nil || data.Value == nil || data.Value == "":
			k.errorAtKey(entry, "empty-value", "give it a digest, such as '${{ build.digest }}', or remove it", "artifact %q has no value", name)
		}
		byVariable[variable] = name
	}
}

// checkParallelArtifacts rejects branches that deploy to the same environment if one
// has named artifacts. Each would reset the other's artifacts to their live version.
func (k *docChecker) checkParallelArtifacts(path string, branches []*Branch) {
	first := map[string]*Branch{} // by environment
	for _, b := range branches {
		if b.Deploy == nil {
			continue
		}
		places, _ := k.catalog.bodyEnvironments(&b.Body, nil)
		for _, place := range places {
			environment := k.catalog.Known(place)
			if other := first[environment]; other == nil {
				first[environment] = b
			} else if other != b && len(b.Deploy.Artifacts)+len(other.Deploy.Artifacts) > 0 {
				k.errorAtKey(Join(path+".parallel", b.Name)+".deploy", "misplaced-key", "list all names under artifacts in one deployment",
					"branches %q and %q deploy artifacts to %s at the same time, so one would overwrite the other", other.Name, b.Name, place)
				break
			}
		}
	}
}
