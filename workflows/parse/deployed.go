package parse

import (
	"fmt"
	"slices"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"

	"github.com/penstock-cd/penstock/workflows"
)

// deployedMacro rewrites deployed("staging") to a lookup in the hidden variable
// workflows.DeployedScope. It is a macro rather than a variable, so a state can
// still be named deployed.
var deployedMacro = cel.GlobalMacro("deployed", 1, func(f cel.MacroExprFactory, _ ast.Expr, args []ast.Expr) (ast.Expr, *cel.Error) {
	if _, ok := stringLiteral(args[0]); !ok {
		return nil, f.NewError(args[0].ID(), `deployed() takes the name of an environment as a string literal: deployed("staging")`)
	}
	return f.NewCall(operators.Index, f.NewIdent(workflows.DeployedScope), args[0]), nil
})

const deployedPositionHint = "deployed() is available where a workflow reads its inputs, such as with, deploy and transitions"

func readsDeployed(ref []string) bool { return ref[0] == workflows.DeployedScope }

// checkDeployedCalls checks the environments that an expression reads. It also
// rejects direct use of the hidden variable, with which a computed name would escape
// the permission check.
func (in *exprLinter) checkDeployedCalls() {
	if !in.sc.allowedNames[workflows.DeployedScope] {
		return // deployed() is not in scope here, which is reported as an unknown name
	}
	fromMacro := map[int64]bool{}
	ast.PreOrderVisit(in.checked.Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		if call, ok := in.checked.SourceInfo().GetMacroCall(e.ID()); ok && call.AsCall().FunctionName() == "deployed" {
			args := e.AsCall().Args()
			fromMacro[args[0].ID()] = true
			in.checkDeployedEnvironment(args[1])
		} else if isName(e, workflows.DeployedScope) && !fromMacro[e.ID()] {
			in.errorAt(e, "unknown-name", workflows.DeployedScope+" is a reserved name", `use deployed("NAME")`)
		}
	}))
}

func (in *exprLinter) checkDeployedEnvironment(literal ast.Expr) {
	name, _ := stringLiteral(literal)
	environments := in.locator.compiler.catalog.Environments
	if visible, restricted := in.sc.enumValues[workflows.DeployedScope]; restricted {
		if !slices.Contains(visible, name) {
			in.errorAt(literal, "unknown-environment", fmt.Sprintf("the workflow neither enters nor reads environment %q", name), suggestValue(name, visible))
		}
	} else if environments[name] == nil {
		in.errorAt(literal, "unknown-environment", fmt.Sprintf("environment %q not found", name), suggestValue(name, sortedKeys(environments)))
	}
}

// visibleEnvironments returns every name of the environments that a workflow reads
// or can enter.
func visibleEnvironments(c *workflows.Catalog, w *workflows.Workflow) []string {
	used, _ := c.Enters(w)
	used = append(used, c.ReadsDeployed(w)...)
	for i, name := range used {
		used[i] = c.Known(name)
	}
	return slices.DeleteFunc(sortedKeys(c.Environments), func(name string) bool { return !slices.Contains(used, c.Known(name)) })
}
