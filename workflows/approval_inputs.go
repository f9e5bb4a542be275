package workflows

// checkApprovalInputs checks the values that an approval collects.
func (k *docChecker) checkApprovalInputs(at string, a *Approval) {
	const secretHint = "store the value in an environment's secrets, or use a secret input of the workflow"
	for _, name := range sortedKeys(a.Inputs) {
		in, path := a.Inputs[name], Join(at+".inputs", name)
		switch {
		case name == "approvals":
			k.errorAtKey(path, "bad-name", "choose another name", "an approval already has the output approvals")
		case in.Secret:
			k.errorAtKey(path+".secret", "shows-secret", secretHint, "an approval cannot collect a secret, because decisions are recorded permanently")
		case in.Type == "string" && in.Enum == nil && secretKeyPattern.MatchString(name):
			k.errorAtKey(path, "shows-secret", secretHint+"; if it is not a secret, rename it", "input %q appears to be a secret, and decisions are recorded permanently", name)
		case in.Default == nil && a.Auto != nil:
			k.errorAtKey(path, "missing", "add a default, or remove auto", "input %q is required, but an automatic approval cannot provide it", name)
		default:
			k.checkInput(path, name, in)
		}
	}
}

// checkGivenInputs checks the inputs of an action in a scenario against the approval.
func (k *docChecker) checkGivenInputs(w *Workflow, at string, p *PersonAct) {
	if p.Inputs != nil && p.Approves == "" {
		k.errorAtKey(at+".inputs", "misplaced-key", "", "inputs is valid only with approves")
		return
	}
	name := p.Approves
	for child, rest := k.resolveChild(w, name); child != nil; child, rest = k.resolveChild(w, name) {
		w, name = child, rest
	}
	if s := w.Spec.States[name]; s != nil && s.Approval != nil && p.Expect != "refused" {
		rejectUndeclared(k, at+".inputs", "input", "the approval", p.Inputs, s.Approval.Inputs)
	}
}
