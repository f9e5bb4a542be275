package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) publishCommand() *cobra.Command {
	var e events.Event
	var pairs []string
	var body string
	cmd := &cobra.Command{
		Use:   "publish [FILE|-]",
		Short: "Publish an event, for example to start a workflow",
		Long: `Publishes a CloudEvent from FILE (structured JSON, "-" for stdin) or from flags.
When the command returns, the event is stored. Publishing the same ID and source
again has no effect.

--data sets a field of the event's data; use dots for nested fields (--data
repository.id=acme/shop). --data-json sets all data, as JSON or @FILE; --data
overrides it. In this command, --data is not the server's data directory: use
--credential, $PENSTOCK_CREDENTIAL or $PENSTOCK_DATA instead.`,
		Example: `  penstock events publish event.json
  penstock events publish --type com.acme.change.merged --source git --data commit=$(git rev-parse HEAD)
  penstock events publish --type com.acme.alert --source pager --data-json '{"severity":"page"}'`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			event := &e
			var err error
			if len(arg) > 0 {
				event, err = a.readEvent(cmd, arg[0])
			} else {
				err = a.buildEventFromFlags(&e, body, pairs)
			}
			if err != nil {
				return err
			}
			return a.publishEvent(cmd, event)
		},
	}
	f := cmd.Flags()
	f.StringVar(&e.Type, "type", "", "`TYPE`, a reverse-DNS name")
	f.StringVar(&e.Source, "source", "", "`URI` of the publisher (default: the name of the credential)")
	f.StringVar(&e.Subject, "subject", "", "subject of the event, as `TEXT`")
	f.StringVar(&e.ID, "id", "", "`ID`, unique for each source (default: a new one)")
	f.StringArrayVar(&pairs, "data", nil, "a field of the data as `NAME=VALUE`; repeatable")
	f.StringVar(&body, "data-json", "", "the data as `JSON` or @FILE")
	return cmd
}

// eventFlags are the flags that build an event. They cannot be combined with a file.
var eventFlags = []string{"type", "source", "subject", "id", "data", "data-json"}

func (a *app) readEvent(cmd *cobra.Command, name string) (*events.Event, error) {
	for _, flag := range eventFlags {
		if cmd.Flag(flag).Changed {
			return nil, usagef("%s: an event file cannot be combined with --%s", name, flag)
		}
	}
	p, err := a.readFile(name)
	if err != nil {
		return nil, err
	}
	e, err := events.Parse(map[string][]string{"Content-Type": {events.ContentType}}, p)
	if err != nil {
		hint := `a minimal event: {"specversion":"1.0","id":"1","source":"git","type":"com.acme.change.merged"}`
		if len(p) > events.MaxEventSize {
			hint = "store large data elsewhere and reference it in the event"
		}
		return nil, usagef("%s: %s", name, strings.ReplaceAll(err.Error(), "\n", "; ")).withHint("%s", hint)
	}
	if err := events.KeysOnce(p); err != nil {
		return nil, usagef("%s: %s", name, err)
	}
	return e, nil
}

func (a *app) buildEventFromFlags(e *events.Event, body string, pairs []string) error {
	if e.Type == "" {
		return usagef("penstock events publish requires FILE or --type").
			withHint("penstock events publish --type com.acme.change.merged --source git --data commit=…")
	}
	e.ID, e.Time = cmp.Or(e.ID, newCommandID()), a.now().UTC()
	if name, ok := strings.CutPrefix(body, "@"); ok {
		p, err := a.readFile(name)
		if err != nil {
			return err
		}
		body = string(p)
	}
	if text, err := events.Text([]byte(body)); err != nil {
		return usagef("--data-json: %s", err)
	} else {
		body = string(text)
	}
	if body == "" && len(pairs) == 0 {
		return nil
	}
	var data any
	if body != "" {
		if err := events.DecodeJSON([]byte(body), &data); err != nil {
			return usagef("--data-json: invalid JSON: %s", err)
		}
		if err := events.KeysOnce([]byte(body)); err != nil {
			return usagef("--data-json: %s", err)
		}
	}
	e.DataContentType, e.Data = "application/json", []byte(body)
	if len(pairs) == 0 {
		return nil
	}
	object, ok := data.(map[string]any)
	if !ok && data != nil {
		return usagef("--data cannot set a field, because --data-json is not an object")
	}
	if object == nil {
		object = map[string]any{}
	}
	for _, pair := range pairs {
		if err := setNestedField(object, pair); err != nil {
			return err
		}
	}
	var err error
	e.Data, err = json.Marshal(object)
	return err
}

// setNestedField sets a field of object from a pair such as "a.b=text".
func setNestedField(object map[string]any, pair string) error {
	path, text, ok := strings.Cut(pair, "=")
	if !ok || path == "" {
		return usagef("invalid --data %q: use NAME=VALUE", pair).withHint("to use a server's data directory with this command: --credential DIR/%s", adminFile)
	}
	names := strings.Split(path, ".")
	for _, name := range names[:len(names)-1] {
		next, ok := object[name].(map[string]any)
		if !ok {
			if object[name] != nil {
				return usagef("--data %q: %s is not an object", pair, name)
			}
			next = map[string]any{}
			object[name] = next
		}
		object = next
	}
	object[names[len(names)-1]] = text
	return nil
}

func (a *app) publishEvent(cmd *cobra.Command, e *events.Event) error {
	if err := a.connect(cmd.Context()); err != nil {
		return err
	}
	e.Source = cmp.Or(e.Source, a.cred.Name)
	if err := e.Validate(); err != nil {
		return usagef("event: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	ctx, cancel := a.withRequestTimeout(cmd.Context())
	defer cancel()
	if err := a.conn.Publish(ctx, e); err != nil {
		f := asFailure(cmd.Context(), err)
		if errors.Is(err, errRequestTimeout) && f.exitCode == exitTimeout {
			return f.withHint("the event may have been stored; it is safe to publish it again with --id %s\n%s", e.ID, f.hint)
		}
		return f
	}
	return printResult(a, e, func(*events.Event) {
		fmt.Fprintln(a.stdout, e.ID)
		a.printNote("hint: to see which runs it started, or why it started none: penstock events follow --type 'event.*' --all")
	})
}
