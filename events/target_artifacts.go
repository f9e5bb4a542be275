package events

import "net/url"

// JoinArtifacts encodes artifacts by name for TargetInfo.Artifacts.
func JoinArtifacts(artifacts map[string]string) string {
	values := url.Values{}
	for name, artifact := range artifacts {
		values.Set(name, artifact)
	}
	return values.Encode()
}

// Named returns the artifact that runs under a name, or "".
func (t TargetInfo) Named(name string) string {
	values, _ := url.ParseQuery(t.Artifacts) // a malformed pair counts as missing
	return values.Get(name)
}
