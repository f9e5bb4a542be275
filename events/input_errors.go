package events

import (
	"encoding/json"
	"strconv"
	"strings"
)

// Problems with an input, the values of InputError.Code.
const (
	InputUnknown = "unknown" // the workflow does not declare the input
	InputMissing = "missing" // the input is required
	InputPattern = "pattern" // the value does not match the input's pattern
	InputInvalid = "invalid" // the value has the wrong type or is not one of the allowed values
)

// InputError is a problem with one input of a run.
type InputError struct {
	Input   string `json:"input"`   // name of the input
	Code    string `json:"code"`    // unknown, missing, pattern or invalid
	Message string `json:"message"` // the problem, without the name of the input
}

// InputErrors lists the problems with the inputs of a request to start a run. It
// is the result of a start that was rejected because of them.
type InputErrors struct {
	Workflow string       `json:"workflow"`    // name of the workflow
	Errors   []InputError `json:"inputErrors"` // one entry for each input that has a problem
}

func (e *InputErrors) Error() string {
	return "cannot start " + e.Workflow + ": " + DescribeInputErrors(e.Errors)
}

// DescribeInputErrors formats problems with inputs on one line.
func DescribeInputErrors(list []InputError) string {
	problems := make([]string, len(list))
	for i, p := range list {
		separator := ": "
		if p.Code == InputUnknown || p.Code == InputMissing {
			separator = " is "
		}
		problems[i] = "input " + strconv.Quote(p.Input) + separator + p.Message
	}
	return strings.Join(problems, "; ")
}

// InputErrors returns the problems with the inputs of a rejected start or retry. It
// returns nil for other responses, and if an older server does not list them.
func (a Answer) InputErrors() *InputErrors {
	var result InputErrors
	if a.Code != CodeInvalid || json.Unmarshal(a.Result, &result) != nil || len(result.Errors) == 0 {
		return nil
	}
	return &result
}
