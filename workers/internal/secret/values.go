package secret

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/penstock-cd/penstock/events"
)

// ResolveAll resolves references and returns their values under the same keys.
// Each Vault path is read once.
func ResolveAll(ctx context.Context, references map[string]string) (map[string]string, error) {
	ctx = Together(ctx)
	values := make(map[string]string, len(references))
	for _, name := range slices.Sorted(maps.Keys(references)) {
		value, err := Resolve(ctx, references[name])
		if e, ok := errors.AsType[*events.TaskError](err); ok {
			e.Message = fmt.Sprintf("secret %s, %s", name, e.Message)
		}
		if err != nil {
			return nil, err
		}
		values[name] = value
	}
	return values, nil
}

// secretRefPattern matches a variable value that refers to a secret by name.
var secretRefPattern = regexp.MustCompile(`^secret:([\w.-]+)$`)

// Environ returns a definition's variables with each secret:<name> replaced by
// that secret's value, plus every secret as PENSTOCK_SECRET_<NAME>.
func Environ(variables, secrets map[string]string) (map[string]string, error) {
	env := map[string]string{}
	for name, value := range secrets {
		variable := "PENSTOCK_SECRET_" + VariableName(name)
		if _, taken := env[variable]; taken {
			return nil, fail(codeMissing, "two secrets map to the same variable %s; rename one of them", variable)
		}
		env[variable] = value
	}
	asked, err := Asked(variables, secrets)
	if err != nil {
		return nil, err
	}
	maps.Copy(env, asked)
	return env, nil
}

// Asked is like Environ but returns only the definition's own variables.
func Asked(variables, secrets map[string]string) (map[string]string, error) {
	env := map[string]string{}
	for name, text := range variables {
		env[name] = text
		if asked := secretRefPattern.FindStringSubmatch(text); asked != nil {
			value, ok := secrets[asked[1]]
			if !ok {
				return nil, fail(codeMissing, "variable %s refers to secret %s, which the state does not list; add secrets: [%s] to the state", name, asked[1], asked[1])
			}
			env[name] = value
		}
	}
	return env, nil
}

// VariableName converts name for use in a variable name: uppercase, with _ for
// anything but ASCII letters and digits.
func VariableName(name string) string {
	return strings.Map(func(c rune) rune {
		if c < 128 && (unicode.IsLetter(c) || unicode.IsDigit(c)) {
			return unicode.ToUpper(c)
		}
		return '_'
	}, name)
}

// WriteFiles writes each secret to a file named after it. A multiline value,
// such as a key, gets a trailing newline, because some programs require one.
func WriteFiles(dir string, secrets map[string]string, perm fs.FileMode) error {
	for name, value := range secrets {
		if name != filepath.Base(name) || !filepath.IsLocal(name) {
			return fail(codeMissing, "secret name %s is not a valid file name; rename the secret", name)
		}
		if strings.Contains(value, "\n") {
			value += "\n"
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(value), perm); err != nil {
			return fail(codeUnavailable, "cannot write the file for secret %s: %v", name, errors.Unwrap(err))
		}
	}
	return nil
}
