package console

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// startBody is the data for the page that starts a run: either a workflow's form or
// the list of workflows to choose from.
type startBody struct {
	Choice   []events.WorkflowView
	Pager    listPager
	Workflow *events.WorkflowView
	Fields   []*inputField
	ID       string // idempotency ID, so that submitting the form twice starts one run
	Again    *events.RunView
}

// inputFieldPrefix is the name prefix of form fields that contain workflow inputs.
const inputFieldPrefix = "in."

// startPage shows the form that starts a workflow. The URL can prefill it with
// values (in.NAME=VALUE) or with the inputs of an earlier run (again=ID).
func startPage(v *userRequest) page {
	name, b := v.FormValue("workflow"), startBody{ID: cmp.Or(v.PostFormValue("id"), rand.Text())}
	if id := v.FormValue("again"); id != "" {
		r := queryRequired[events.RunView](v, events.VerbGet, events.GetRun{Run: id})
		b.Again, name = &r, cmp.Or(name, r.Workflow)
	}
	list := queryRequired[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{Workflow: name})
	if v.pageErr != nil {
		return page{}
	}
	if name == "" {
		b.Choice = slices.DeleteFunc(list.Workflows, func(w events.WorkflowView) bool { return !w.Start })
		b.Choice, b.Pager = paginate(v, b.Choice, rowsPerPage, workflowSearchText)
		return page{Name: "start", Title: "Start a run", Tab: "/runs", Body: b}
	}
	b.Workflow = &list.Workflows[0]
	for _, in := range b.Workflow.Inputs {
		b.Fields = append(b.Fields, newInputField(in, b.Again, v))
	}
	return page{Name: "start", Title: "Start " + name, Tab: "/runs", Address: "/runs/new?workflow=" + url.QueryEscape(name), Body: b}
}

// startRun starts a run from the submitted form and returns its URL.
func startRun(v *userRequest) (string, error) {
	name := v.PostFormValue("workflow")
	if name == "" {
		return "", httpErrorf(http.StatusUnprocessableEntity, "choose a workflow first")
	}
	list, err := queryService[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{Workflow: name})
	if err != nil {
		return "", err
	}
	inputs, wrong := map[string]any{}, 0
	inputHash := fnv.New64a() // resubmitting with different inputs must start a new run
	for _, in := range list.Workflows[0].Inputs {
		f := newInputField(in, nil, v)
		if f.Problem != "" {
			wrong++
		}
		if value, given := f.submittedValue(); given {
			inputs[in.Name] = value
			if !in.Secret {
				fmt.Fprintf(inputHash, "%q %q ", in.Name, f.Value)
			}
		}
	}
	if wrong > 0 && list.Workflows[0].Start {
		return "", httpErrorf(http.StatusUnprocessableEntity, "the run was not started. Fix the errors below")
	}
	r, err := queryService[events.RunView](v, events.VerbStart, events.StartRun{ID: fmt.Sprintf("%.60s-%x", v.PostFormValue("id"), inputHash.Sum64()), Workflow: name, Inputs: inputs})
	if err != nil {
		return "", err
	}
	return "/runs/" + url.PathEscape(r.ID), nil
}

// inputField is the form control for one workflow input.
type inputField struct {
	events.InputView
	Value   string // the text in the field; always empty for a secret
	Problem string // validation error
	secret  string
	absent  bool // the submitted form did not include the field
}

// newInputField fills a field from the submitted form, an earlier run or the input's
// default, in that order. It validates submitted values as the engine would.
func newInputField(in events.InputView, earlierRun *events.RunView, v *userRequest) *inputField {
	f := &inputField{InputView: in}
	typed, ok := v.Form[inputFieldPrefix+in.Name]
	f.absent = !ok
	switch {
	case ok && in.Secret:
		f.secret = typed[len(typed)-1]
	case ok: // a checkbox submits "false", followed by "true" if it is checked
		f.Value = strings.ReplaceAll(typed[len(typed)-1], "\r\n", "\n")
	case in.Secret:
	case earlierRun != nil && earlierRun.Inputs[in.Name] != nil:
		f.Value = f.formatValue(earlierRun.Inputs[in.Name])
	default:
		f.Value = f.formatValue(in.Default)
	}
	if v.Method == "POST" {
		f.Problem = f.validate()
	}
	return f
}

// Kind returns the type of form control to render.
func (f *inputField) Kind() string {
	switch {
	case f.Secret:
		return "secret"
	case len(f.Enum) > 0:
		return "choice"
	}
	switch name, _ := workflows.Type(f.Type).Split(); name {
	case "bool", "int", "double":
		return name
	case "list", "map", "any":
		return "long"
	}
	return "text"
}

// Required reports whether the field must have a value.
func (f *inputField) Required() bool { return f.Default == nil }

// Hint returns help text for types that need a specific format.
func (f *inputField) Hint() string {
	switch {
	case f.Secret:
		return "Secret: visible only to the run's tasks."
	case f.Kind() == "choice":
		return ""
	case f.Type == "list(string)":
		return "One item per line."
	case f.Type == "duration":
		return "For example, 90s, 15m or 1h30m."
	case f.Type == "timestamp":
		return "For example, 2026-05-04T09:30:00Z."
	case f.Kind() == "long":
		return "JSON of type " + f.Type + "."
	}
	return ""
}

// Match returns the value of the HTML pattern attribute. Browsers match the whole
// value, but the engine accepts a match anywhere in it.
func (f *inputField) Match() string {
	if f.Pattern == "" {
		return ""
	}
	return ".*(?:" + f.Pattern + ").*"
}

// Choices returns the formatted values of an enum.
func (f *inputField) Choices() (all []string) {
	for _, v := range f.Enum {
		all = append(all, f.formatValue(v))
	}
	return all
}

// formatValue formats v as a user would type it into the field.
func (f *inputField) formatValue(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	case []any:
		lines := make([]string, len(v))
		for i, line := range v {
			s, ok := line.(string)
			if lines[i] = s; !ok || s == "" || strings.TrimSpace(s) != s || strings.ContainsAny(s, "\n[") {
				return toJSON(v)
			}
		}
		if f.Type == "list(string)" {
			return strings.Join(lines, "\n")
		}
	}
	return toJSON(v)
}

func toJSON(v any) string {
	b, _ := json.Marshal(v) // cannot fail: v was decoded from JSON
	return string(b)
}

// submittedValue returns the value to send to the engine, if any. An empty field is
// omitted so that its default applies, except for an optional free-form string,
// which can be empty.
func (f *inputField) submittedValue() (any, bool) {
	switch {
	case f.Secret:
		return f.secret, f.secret != ""
	case f.absent || f.Value == "" && (f.Type != "string" || f.Required() || len(f.Enum) > 0):
		return nil, false
	case f.Type == "list(string)" && !strings.HasPrefix(strings.TrimSpace(f.Value), "["):
		lines := []any{}
		for line := range strings.Lines(f.Value) {
			if line = strings.TrimSpace(line); line != "" {
				lines = append(lines, line)
			}
		}
		return lines, true
	}
	return f.Value, true
}

// validate returns the error message that the engine would give for the submitted
// value, or "" if it is valid.
func (f *inputField) validate() string {
	value, given := f.submittedValue()
	if !given {
		if f.Required() {
			return "This field is required."
		}
		return ""
	}
	w := &workflows.Workflow{Spec: workflows.WorkflowSpec{Inputs: map[string]*workflows.Input{f.Name: {Type: f.Type, Pattern: f.Pattern, Enum: f.Enum, Default: f.Default, Secret: f.Secret}}}}
	inputs := record.Values{f.Name: value}
	problems := service.SecretInputErrors(w, inputs)
	if !f.Secret {
		_, err := run.ReadInputs(w, inputs, true)
		if invalid, ok := errors.AsType[*events.InputErrors](err); ok {
			problems = invalid.Errors
		}
	}
	if len(problems) == 0 {
		return ""
	}
	return toSentence(problems[0].Message)
}
