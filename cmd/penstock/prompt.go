package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/penstock-cd/penstock/events"
)

// prompt prints text and returns the line that the user enters. A signal cancels the
// prompt and the command; abortMessage then tells the user what was not done.
func (a *app) prompt(ctx context.Context, text, abortMessage string) (string, error) {
	if a.promptReader == nil {
		a.promptReader = bufio.NewReader(a.stdin)
	}
	return a.promptWithReader(ctx, text, abortMessage, func() (string, error) { return a.promptReader.ReadString('\n') })
}

// promptWithReader is like prompt, but calls readLine to read the answer.
func (a *app) promptWithReader(ctx context.Context, text, abortMessage string, readLine func() (string, error)) (string, error) {
	type answer struct {
		line string
		err  error
	}
	read := make(chan answer, 1)
	fmt.Fprint(a.stderr, text)
	go func() { // a terminal read cannot be interrupted, so this goroutine may last until exit
		line, err := readLine()
		read <- answer{line, err}
	}()
	var got answer
	select {
	case <-ctx.Done():
	case got = <-read:
	}
	if ctx.Err() != nil {
		fmt.Fprintln(a.stderr)
		return "", asFailure(ctx, context.Cause(ctx)).withHint("%s", abortMessage)
	}
	if got.err != nil && !errors.Is(got.err, io.EOF) {
		return "", got.err
	}
	return strings.TrimSpace(got.line), nil
}

// confirm asks a yes/no question. Any answer but yes returns a failure with
// abortMessage.
func (a *app) confirm(ctx context.Context, verb, abortMessage string) error {
	line, err := a.prompt(ctx, verb+"? [y/N] ", abortMessage)
	if err != nil {
		return err
	}
	if line = strings.ToLower(line); line != "y" && line != "yes" {
		return &failure{exitCode: exitFailed, code: "not_confirmed", message: abortMessage}
	}
	return nil
}

// promptForIndex asks the user to choose one of n listed items and returns its
// 1-based index.
func (a *app) promptForIndex(ctx context.Context, what string, n int, abortMessage string) (int, error) {
	line, err := a.prompt(ctx, fmt.Sprintf("%s? [1-%d] ", what, n), abortMessage)
	if err != nil {
		return 0, err
	}
	if i, err := strconv.Atoi(line); err == nil && i >= 1 && i <= n {
		return i, nil
	}
	return 0, &failure{exitCode: exitFailed, code: "not_confirmed", message: abortMessage}
}

// addSecretFlag adds the --secret flag, which reads secret inputs from files because
// command-line arguments are visible to all users on the host.
func addSecretFlag(cmd *cobra.Command) *[]string {
	return cmd.Flags().StringArray("secret", nil, "read a secret input from a file, - for stdin, as `NAME=FILE`; repeatable (default: prompt on a terminal)")
}

// readSecrets reads the files in NAME=FILE pairs. It trims the trailing newline from
// a single-line secret.
func (a *app) readSecrets(pairs []string) (map[string]string, error) {
	secrets := map[string]string{}
	for _, pair := range pairs {
		name, file, ok := strings.Cut(pair, "=")
		if !ok || name == "" || file == "" {
			return nil, usagef("invalid --secret %s: use NAME=FILE", name)
		}
		p, err := a.readFile(file)
		if err != nil {
			return nil, err
		}
		if text := string(p); strings.Count(text, "\n") > 1 {
			secrets[name] = text
		} else {
			secrets[name] = strings.TrimRight(text, "\r\n")
		}
	}
	return secrets, nil
}

// sendRequestWithSecrets sends a request that references the secrets map. If the
// server reports missing secrets, it prompts for them, adds them to the map and
// resends the request.
func sendRequestWithSecrets[V any](ctx context.Context, a *app, verb string, request any, secrets map[string]V, result any) (events.Answer, error) {
	for {
		answer, err := a.sendRequest(ctx, verb, request, result)
		var missing events.SecretsNeeded
		if err == nil || json.Unmarshal(answer.Result, &missing) != nil || len(missing.Secrets) == 0 {
			return answer, err
		}
		if !a.interactive {
			return answer, asFailure(ctx, err).withHint("use --secret %s=FILE, with - for stdin", missing.Secrets[0])
		}
		for _, name := range missing.Secrets {
			value, err := a.promptSecret(ctx, fmt.Sprintf("%s [input hidden] ", oneLine(name)), "nothing was sent")
			if err != nil {
				return answer, err
			}
			if value == "" {
				return answer, &failure{exitCode: exitFailed, code: "not_confirmed", message: "nothing was sent: " + oneLine(name) + " is empty"}
			}
			secrets[name] = any(value).(V) // V is string or any
		}
	}
}

// promptSecret is like prompt, but does not echo the input.
func (a *app) promptSecret(ctx context.Context, text, abortMessage string) (string, error) {
	if !isTerminal(a.stdin) {
		return a.prompt(ctx, text, abortMessage)
	}
	fd := int(a.stdin.(*os.File).Fd())
	if state, err := term.GetState(fd); err == nil {
		defer func() { _ = term.Restore(fd, state) }() // restore echo even if a signal interrupts the prompt
	}
	defer fmt.Fprintln(a.stderr)
	return a.promptWithReader(ctx, text, abortMessage, func() (string, error) {
		p, err := term.ReadPassword(fd)
		return string(p), err
	})
}
