package console

import (
	"net/http"

	"github.com/penstock-cd/penstock/events"
)

// newApprovalField returns the form control for an input of an approval, prefilled
// with the value that earlier approvers gave.
func newApprovalField(in events.InputView, agreed map[string]any, v *userRequest) *inputField {
	f := newInputField(in, &events.RunView{Inputs: agreed}, v)
	if v.PostFormValue("do") != "approve" { // other decisions and commands need no values
		f.Problem = ""
	}
	return f
}

// submittedApprovalInputs returns the values in the form of an approval. A form that
// lacks a field did not show it, so its default does not apply.
func submittedApprovalInputs(inputs []events.InputView, v *userRequest) (map[string]any, error) {
	values := map[string]any{}
	for _, in := range inputs {
		f := newInputField(in, nil, v)
		switch {
		case f.absent:
			return nil, httpErrorf(http.StatusUnprocessableEntity, "your approval was not recorded, because it needs a value for %s. Approve on the run's page", in.Name)
		case f.Problem != "":
			return nil, httpErrorf(http.StatusUnprocessableEntity, "your approval was not recorded. Fix the value of %s", in.Name)
		}
		if value, given := f.submittedValue(); given {
			values[in.Name] = value
		}
	}
	return values, nil
}
