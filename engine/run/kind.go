package run

import (
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// stateKind holds the hooks that implement one kind of state. Each kind registers
// itself in stateKinds from its own file.
type stateKind struct {
	// begin starts the state's work. If it cannot evaluate an expression, it holds the
	// run with heldBegin and is called again on every input.
	begin func(x *step, st *workflows.State)
	// outcome returns the outcome of the state and whether its work has finished.
	outcome func(x *step, st *workflows.State) (outcome string, err *events.TaskError, over bool)
	// expressions returns the expressions that begin needs, other than those of bodies
	// and approvals.
	expressions func(st *workflows.State) []*workflows.Expr
	// beginErrorText describes what begin could not evaluate.
	beginErrorText string
}

// stateKinds holds every kind by the name that workflows.State.Kind returns.
var stateKinds = map[string]stateKind{}

func kindOf(st *workflows.State) stateKind { return stateKinds[st.Kind()] }
