package targets

import (
	"maps"
	"slices"
)

// Type is the type of a setting's value. Null is a value of every type.
type Type string

// Types of settings.
const (
	String   Type = "string"
	Integer  Type = "integer"
	Number   Type = "number"
	Boolean  Type = "boolean"
	Duration Type = "duration" // a string such as "90s" or "2d", or a number of seconds
	Paths    Type = "paths"    // a string, or a list of one or more strings
	List     Type = "list"
	Map      Type = "map"    // has any keys
	Object   Type = "object" // has only the keys in Setting.Fields
)

// Setting describes a value in the settings of a target.
type Setting struct {
	Type        Type
	Description string
	Values      []string           // the allowed values of a String, if they are limited
	Element     *Setting           // of a List or Map
	Fields      map[string]Setting // of an Object
	Required    bool
	// Unsupported explains why the target rejects a setting that other targets have.
	Unsupported string
}

// Kinds returns the built-in kinds of target, sorted.
func Kinds() []string { return slices.Sorted(maps.Keys(settingsByKind)) }

// Settings returns the settings of a built-in kind of target, as an Object. Callers
// must not modify it. A test of each worker compares it with what the worker reads.
func Settings(kind string) (s Setting, ok bool) {
	s, ok = settingsByKind[kind]
	return s, ok
}

type fields = map[string]Setting

func scalar(t Type, description string) Setting { return Setting{Type: t, Description: description} }

func listOf(element Setting, description string) Setting {
	return Setting{Type: List, Element: &element, Description: description}
}

func mapOf(element Setting, description string) Setting {
	return Setting{Type: Map, Element: &element, Description: description}
}

func objectOf(description string, groups ...fields) Setting {
	all := fields{}
	for _, group := range groups {
		maps.Copy(all, group)
	}
	return Setting{Type: Object, Fields: all, Description: description}
}

func oneOf(description string, values ...string) Setting {
	return Setting{Type: String, Values: values, Description: description}
}

func required(s Setting) Setting {
	s.Required = true
	return s
}

// supportOnly returns all with every setting but the named ones marked as unsupported.
func supportOnly(all fields, reason string, names ...string) fields {
	all = maps.Clone(all)
	for name, s := range all {
		if !slices.Contains(names, name) {
			s.Unsupported = reason
			all[name] = s
		}
	}
	return all
}

var anyString = Setting{Type: String}

// releaseFields are the settings that a deployment's with can override.
var releaseFields = fields{
	"instances":      scalar(Integer, "Number of instances."),
	"args":           listOf(anyString, "Arguments for the application."),
	"env":            mapOf(anyString, "Environment variables. The value secret:db is replaced with the state's secret db."),
	"health":         scalar(String, "Path that returns 2xx or 3xx when the application is healthy, or tcp."),
	"healthCommand":  listOf(anyString, "Instead of health: a program and arguments that exit with 0 when the application is healthy."),
	"healthTimeout":  scalar(Duration, "How long an instance may take to become healthy."),
	"healthHeaders":  mapOf(anyString, "Headers for requests to the health path."),
	"healthStatus":   scalar(Integer, "The only status of the health path that counts as healthy."),
	"healthInterval": scalar(Duration, "Time between health checks after startup."),
	"bake":           scalar(Duration, "How long the new release must stay healthy with live traffic before the old one stops."),
	"drain":          scalar(Duration, "How long an instance may take to finish its requests before it is stopped."),
	"sticky":         scalar(Boolean, "Whether a cookie keeps each user on the same instance."),
	"preview":        scalar(String, "A header, such as 'X-Preview: yes', that routes a request to the canary."),
	"trustedProxies": listOf(anyString, "Addresses and CIDR ranges whose forwarding headers the router keeps."),
	"workers": mapOf(objectOf("A background process of the same artifact.", fields{
		"args":          listOf(anyString, "Arguments that start the process."),
		"instances":     scalar(Integer, "Number of instances."),
		"healthCommand": listOf(anyString, "A program and arguments that exit with 0 when the process is healthy."),
	}), "Background processes by name."),
}

var (
	stopTimeoutSetting = scalar(Duration, "Time between SIGTERM and SIGKILL.")
	urlSetting         = scalar(String, "URL of the application.")
)

// gitValueFields locate one value in a repository.
var gitValueFields = fields{
	"file":   scalar(String, "Path of the YAML file in the repository."),
	"at":     scalar(String, "Path of the value in the file, such as image.tag."),
	"value":  scalar(String, "Value to set, with variables. Default: the digest or the image."),
	"create": scalar(Boolean, "Whether to add the last key of at if it is missing."),
}

// gitArtifactFields are the settings of one artifact, in addition to gitValueFields.
var gitArtifactFields = fields{
	"also": listOf(objectOf("Another value to set.", gitValueFields), "Other values that change with the artifact."),
	"live": objectOf("How to check that the environment runs the commit.", fields{
		"url":      scalar(String, "URL to poll, which must respond with 2xx."),
		"contains": scalar(String, "Text that the response must contain, with variables."),
		"command":  listOf(anyString, "Instead of url: a program and arguments that exit with 0 when the artifact is live."),
	}),
}

var settingsByKind = fields{
	"local": objectOf("Runs processes on the worker's host, behind a router.", releaseFields, fields{
		"port":        scalar(Integer, "Port of the router. Default: a free port."),
		"stopTimeout": stopTimeoutSetting,
	}),
	"docker": objectOf("Runs containers or a Docker Compose stack on Docker hosts.", releaseFields, fields{
		"host":          scalar(String, "Address of the Docker engine, or the name of a Docker context."),
		"hosts":         listOf(anyString, "Instead of host: several engines, deployed in order."),
		"port":          scalar(Integer, "Port of the application on the host. Default: a free port."),
		"bind":          scalar(String, "Address of the host to listen on. Default: all."),
		"socket":        scalar(String, "Path of the engine's socket on its host."),
		"supervisor":    scalar(String, "An image of Penstock, for a host with another platform than the worker."),
		"compose":       scalar(Paths, "Path of a Compose file, or a list of paths."),
		"project":       scalar(String, "Name of the Compose project."),
		"service":       scalar(String, "Compose service to deploy."),
		"services":      mapOf(anyString, "Compose service of each named artifact."),
		"repository":    scalar(String, "Repository with the Compose files."),
		"commit":        scalar(String, "Commit of the Compose files, with variables."),
		"directory":     scalar(String, "Absolute path on the worker's host to check out the Compose files to."),
		"containerPort": scalar(Integer, "Port that the application listens on in its container."),
		"command":       listOf(anyString, "A program and arguments that replace the image's entrypoint."),
		"networks":      listOf(anyString, "Existing networks that the containers join."),
		"volumes":       listOf(anyString, "Volumes, in the format of docker run --volume."),
		"labels":        mapOf(anyString, "Labels of the containers."),
		"user":          scalar(String, "User that runs the application."),
		"readOnly":      scalar(Boolean, "Whether the application can write only to /tmp and its volumes."),
		"memory":        scalar(String, "Memory limit, such as 512m."),
		"cpus":          scalar(Number, "CPU limit."),
		"init":          scalar(Boolean, "Whether to run an init process in each container."),
		"stopTimeout":   stopTimeoutSetting,
	}),
	"kubernetes": objectOf("Applies manifests or a Helm chart to Kubernetes clusters.",
		supportOnly(releaseFields, "configure pods and their probes in the manifests", "instances", "env", "healthTimeout", "bake", "drain", "preview"), fields{
			"context":         scalar(String, "Context in the worker's kubeconfig."),
			"contexts":        listOf(anyString, "Instead of context: several clusters, deployed in order."),
			"namespace":       scalar(String, "Namespace. Default: that of the context."),
			"repository":      scalar(String, "Repository with the manifests."),
			"commit":          scalar(String, "Commit of the manifests, with variables."),
			"path":            scalar(String, "File or directory with the manifests."),
			"values":          listOf(anyString, "Values files for a Helm chart."),
			"release":         scalar(String, "Name of the Helm release."),
			"image":           scalar(String, "Image in the manifests to replace with the artifact."),
			"images":          mapOf(anyString, "Image in the manifests for each named artifact."),
			"chart":           scalar(String, "Name of a chart in chartRepository, or an oci:// reference."),
			"chartRepository": scalar(String, "URL of the chart repository."),
			"chartVersion":    scalar(String, "Version of the chart, with variables."),
			"postHooks":       oneOf("When Helm runs post-install and post-upgrade hooks.", "afterReady", "afterApply"),
			"onRemove":        listOf(oneOf("", "runHooks", "deleteData"), "What removing the application also does."),
			"url":             urlSetting,
		}),
	"git": objectOf("Commits to a repository that the environment syncs from.", gitValueFields, gitArtifactFields, fields{
		"repository": required(scalar(String, "Repository to commit to.")),
		"branch":     scalar(String, "Branch to commit to. Default: the default branch."),
		"author":     scalar(String, "Author of the commits, as Name <address>."),
		"url":        urlSetting,
		"env":        mapOf(anyString, "Variables for value, live and render."),
		"artifacts":  mapOf(objectOf("Location of the artifact.", gitValueFields, gitArtifactFields), "Location of each named artifact."),
		"render": objectOf("Replaces the file with the output of a command.", fields{
			"command":    listOf(anyString, "A program and arguments that print the manifests."),
			"repository": scalar(String, "Repository with the sources. Default: the target's repository."),
			"commit":     scalar(String, "Commit, tag or branch of the sources, with variables."),
		}),
		"mergeRequest": objectOf("Opens merge requests instead of pushing.", fields{
			"token":     scalar(String, "Reference to the Git provider's API token, such as env:NAME."),
			"forge":     scalar(String, "Kind of Git provider. Default: inferred from the repository's host."),
			"url":       scalar(String, "URL of the Git provider. Default: the repository's host."),
			"autoMerge": scalar(Boolean, "Whether the Git provider merges a request once its checks pass."),
			"undo":      oneOf("With push, rollbacks are pushed without a merge request.", "push"),
		}),
	}),
	"command": objectOf("Deploys with your own commands.", releaseFields, fields{
		"apply":       required(listOf(anyString, "A program and arguments that deploy an artifact.")),
		"shift":       listOf(anyString, "A program and arguments that set an artifact's share of the traffic."),
		"undo":        listOf(anyString, "A program and arguments that restore the previous version. Default: apply."),
		"status":      listOf(anyString, "A program and arguments that report what is deployed."),
		"repository":  scalar(String, "Repository to run the commands in a checkout of."),
		"commit":      scalar(String, "Commit to check out, with variables."),
		"url":         urlSetting,
		"stopTimeout": stopTimeoutSetting,
	}),
}
