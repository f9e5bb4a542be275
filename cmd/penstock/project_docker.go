package main

import (
	"fmt"
	"hash/crc32"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// detectImage decides whether the project is deployed as an image. image is the value
// of --image.
func (p *project) detectImage(dir, image string) error {
	in := dirReader(dir)
	p.Image, p.Dockerfile = image, in.exists("Dockerfile")
	if image != "" && !p.Dockerfile && p.Sort != "go" {
		return usagef("--image: %s has no Dockerfile or Go program to build an image from", dir)
	}
	if p.Dockerfile {
		p.ContainerPort = ambiguousContainerPort(in.readText("Dockerfile"))
		p.Volumes = declaredVolumes(in.readText("Dockerfile"))
		if p.Sort != "docker" {
			p.About += ", with a Dockerfile"
		}
		if image == "" { // with localhost/, Docker never looks for the image in a public registry
			p.Image, p.LocalImage = "localhost/"+p.Name, true
		}
	}
	p.DockerTarget = p.Image != ""
	if w := existingWorkflow(dir); w != nil && image == "" { // new environments must match what the existing workflow builds
		if build := w.Spec.States["build"]; build != nil && build.Task == "build" {
			p.DockerTarget = build.With["image"] != nil
		}
	}
	return nil
}

var tcpPortPattern = regexp.MustCompile(`^([0-9]+)(/tcp)?$`)

// ambiguousContainerPort returns the first TCP port of the last stage that exposes
// ports, if the Dockerfile exposes more than one. The docker target finds a single
// exposed port itself.
func ambiguousContainerPort(dockerfile string) string {
	var port string
	exposed, stageHasPort := 0, false
	for line := range strings.Lines(strings.ToLower(strings.ReplaceAll(dockerfile, "\\\n", " "))) {
		switch words := strings.Fields(line); {
		case len(words) == 0:
		case words[0] == "from":
			stageHasPort = false
		case words[0] == "expose":
			exposed += len(words) - 1
			for _, word := range words[1:] {
				if m := tcpPortPattern.FindStringSubmatch(word); m != nil && !stageHasPort {
					port, stageHasPort = m[1], true
				}
			}
		}
	}
	if exposed < 2 {
		return ""
	}
	return port
}

// volumePathPattern matches an absolute path without variables or special characters.
var volumePathPattern = regexp.MustCompile(`^(/[A-Za-z0-9_.-]+)+/?$`)

// declaredVolumes returns the VOLUME paths of a Dockerfile, each preceded by a volume
// name and a colon, as in var-lib-shop:/var/lib/shop.
func declaredVolumes(dockerfile string) (volumes []string) {
	for line := range strings.Lines(strings.ReplaceAll(dockerfile, "\\\n", " ")) {
		words := strings.Fields(strings.NewReplacer("[", " ", "]", " ", ",", " ", `"`, " ").Replace(line))
		if len(words) == 0 || !strings.EqualFold(words[0], "volume") {
			continue
		}
		for _, path := range words[1:] {
			if volume := strings.ReplaceAll(strings.Trim(path, "/"), "/", "-") + ":" + path; volumePathPattern.MatchString(path) && !slices.Contains(volumes, volume) {
				volumes = append(volumes, volume)
			}
		}
	}
	return volumes
}

// init chooses pairs of host ports from 10000 to 19999, below the ports that the
// docker target and the operating system assign.
const (
	firstInitPort = 10000
	initPortPairs = 5000
)

// choosePorts picks adjacent host ports for production and staging. The search starts
// at a hash of the name, so projects that are not deployed yet rarely collide.
func (p *project) choosePorts(reserved map[int]bool, isFree func(port int) bool) error {
	start := int(crc32.ChecksumIEEE([]byte(p.Name)) % initPortPairs)
	for i := range initPortPairs {
		port := firstInitPort + 2*((start+i)%initPortPairs)
		if !reserved[port] && !reserved[port+1] && isFree(port) && isFree(port+1) {
			p.ProductionPort, p.StagingPort = port, port+1
			return nil
		}
	}
	return fmt.Errorf("cannot find two free ports between %d and %d; check that this user may listen on TCP ports", firstInitPort, firstInitPort+2*initPortPairs-1)
}

func isPortFree(port int) bool {
	l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port))
	if err == nil {
		l.Close()
	}
	return err == nil
}

// dockerPorts returns the host ports of the server's docker targets. r may be nil.
func (r *runningServer) dockerPorts() map[int]bool {
	if r == nil {
		return nil
	}
	ports := map[int]bool{}
	for _, e := range r.catalog.Environments {
		target, _ := e.Spec.Target["docker"].(map[string]any)
		if port, err := strconv.Atoi(fmt.Sprint(target["port"])); err == nil {
			ports[port] = true
		}
	}
	return ports
}

// initEnvironment is an environment in the output of penstock init.
type initEnvironment struct {
	Name  string `json:"name"`
	URL   string `json:"url"` // on the Docker host
	reach string // who can connect
}

func (p project) dockerEnvironments() []initEnvironment {
	return []initEnvironment{
		{p.Name + "-staging", fmt.Sprint("http://127.0.0.1:", p.StagingPort), "only from the Docker host"},
		{p.Name + "-production", fmt.Sprint("http://127.0.0.1:", p.ProductionPort), "on all of the host's addresses"},
	}
}
