package workflows

// DeployedScope is the hidden variable behind deployed("NAME"): a map from the
// environment's name, as the expression writes it, to its live version. Program.Refs
// lists a read as {DeployedScope, NAME, ...}.
const DeployedScope = "deployed__"
