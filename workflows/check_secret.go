package workflows

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// secretKeyPattern matches key names that usually hold secrets.
var secretKeyPattern = regexp.MustCompile(`(?i)(^|[^a-z])(password|passwd|pwd|secret|token|api[-_]?key|private[-_]?key|access[-_]?key|credentials?)$|[a-z](Password|Secret|Token|ApiKey|PrivateKey|AccessKey)$`)

// secretValuePattern matches well-known token formats, which are secrets under any
// key.
var secretValuePattern = regexp.MustCompile(`^(ghp_|gho_|ghs_|github_pat_|glpat-|xox[abprs]-|sk_live_|AKIA[0-9A-Z]{12}|-----BEGIN [A-Z ]*PRIVATE KEY-----|eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]{8,}\.)`)

// rejectPlaintextSecrets reports plaintext secrets anywhere in a decoded value.
func (k *docChecker) rejectPlaintextSecrets(path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for _, name := range sortedKeys(v) {
			if text, ok := v[name].(string); ok && secretKeyPattern.MatchString(name) && looksLikeSecret(text) {
				k.reportPlaintextSecret(Join(path, name), name+" is a plaintext secret")
				continue
			}
			k.rejectPlaintextSecrets(Join(path, name), v[name])
		}
	case []any:
		for i := range v {
			k.rejectPlaintextSecrets(indexPath(path, i), v[i])
		}
	case string:
		switch {
		case secretValuePattern.MatchString(v) || urlHasCredentials(v):
			k.reportPlaintextSecret(path, "this value is a plaintext secret")
		case urlLikelyHasSecret(v):
			k.reportPlaintextSecret(path, "this URL appears to contain a secret").Warning = true
		}
	}
}

func (k *docChecker) reportPlaintextSecret(path, message string) *Problem {
	return k.errorAtValue(path, "secret-in-clear", "store it in the environment's secrets as env:NAME or file:PATH, and list its name under secrets", "%s", message)
}

// checkSecretInput checks a secret input, and warns about an input that looks like
// it should be secret.
func (k *docChecker) checkSecretInput(path, name string, in *Input) {
	text, _ := in.Default.(string)
	switch {
	case !in.Secret && in.Type == "string" && (secretValuePattern.MatchString(text) || urlHasCredentials(text) || urlLikelyHasSecret(text) || secretKeyPattern.MatchString(name) && looksLikeSecret(text)):
		k.warnAtValue(path+".default", "secret-in-clear", "remove the default, set secret: true, and pass the value when starting a run", "this default is a secret, and is visible to anyone who can read the definition or a run")
	case !in.Secret && in.Type == "string" && in.Enum == nil && secretKeyPattern.MatchString(name):
		k.warnAtKey(path, "not-secret", "set secret: true", "input %q is not secret, so its value appears in records, events and backups", name)
	case !in.Secret:
	case in.Type != "string":
		k.errorAtValue(path+".type", "wrong-type", "set type: string", "a secret input must be a string")
	case in.Enum != nil:
		k.errorAtKey(path+".enum", "secret-in-clear", "remove enum", "a secret input cannot list its values in a file")
	case in.Default != nil && text != "":
		k.errorAtValue(path+".default", "secret-in-clear", "remove the default, or set default: '' to make the input optional", "a secret input cannot have its value in a file")
	}
}

// looksLikeSecret reports whether text could be a secret value rather than a
// reference, a path or an expression.
func looksLikeSecret(text string) bool {
	return len(text) >= 6 && !strings.Contains(text, "${{") && !strings.HasPrefix(text, "/") && !strings.Contains(text, ":") && !strings.ContainsAny(text, " \t")
}

// rejectSecretsInInputs calls rejectPlaintextSecrets for each input of a task.
func (k *docChecker) rejectSecretsInInputs(path string, with map[string]*Data) {
	for _, name := range sortedKeys(with) {
		if d := with[name]; d != nil {
			k.rejectPlaintextSecrets(path, map[string]any{name: d.Value})
		}
	}
}

// chatSchemes are the URL schemes of chat services that put a token in the user or
// host part.
var chatSchemes = []string{"discord", "gotify", "join", "mattermost", "opsgenie", "pushbullet", "pushover", "rocketchat", "slack", "teams", "telegram", "zulip"}

// urlHasCredentials reports whether a URL contains a password or a token.
func urlHasCredentials(text string) bool {
	scheme, _, ok := strings.Cut(text, "://")
	if !ok || len(text) > 4096 || strings.Contains(text, "${{") {
		return false
	}
	if slices.Contains(chatSchemes, scheme) {
		return true
	}
	u, err := url.Parse(text)
	if err != nil || u.User == nil {
		return false
	}
	password, set := u.User.Password()
	return set && password != "" && !strings.HasPrefix(password, "$")
}

// webhookHostPattern matches hosts whose URLs are secrets, because anyone who knows
// one can post to it.
var webhookHostPattern = regexp.MustCompile(`(^|\.)(hooks\.slack\.com|hooks\.zapier\.com|webhook\.office\.com|discord(app)?\.com|api\.telegram\.org)$`)

// tokenSegmentPattern matches a path segment that is long enough to be a random
// token.
var tokenSegmentPattern = regexp.MustCompile(`^[A-Za-z0-9]{20,}$`)

// urlLikelyHasSecret reports whether a URL probably contains a secret: a password or
// token in its query, or a webhook path.
func urlLikelyHasSecret(text string) bool {
	u, err := url.Parse(text)
	if err != nil || !strings.Contains(text, "://") || len(text) > 4096 || strings.Contains(text, "${{") {
		return false
	}
	for name, values := range u.Query() {
		if (secretKeyPattern.MatchString(name) || name == "key" || name == "sig") && slices.ContainsFunc(values, looksLikeSecret) {
			return true
		}
	}
	if len(u.Path) > 1 && webhookHostPattern.MatchString(u.Hostname()) {
		return true
	}
	return slices.ContainsFunc(strings.Split(u.Path, "/"), func(word string) bool {
		return tokenSegmentPattern.MatchString(word) && strings.ContainsAny(word, "0123456789") && strings.ToLower(word) != word && strings.ToUpper(word) != word
	})
}
