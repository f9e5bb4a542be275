package docker

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestCompose_FilesFollowTheCommit(t *testing.T) {
	f := newStackFixture(t)
	repo, project := workertest.NewRepo(t), filepath.Base(f.dir)
	f.target = map[string]any{"repository": repo.Dir, "commit": "$COMMIT", "directory": f.dir, "compose": "compose.yaml", "service": "web", "bake": "300ms"}
	f.write(".env", "REGION=north\n")
	commit := func(version, extraService string) string {
		return repo.Commit(version, map[string]string{"proxy.conf": version, "web.env": "MODE=" + version, "compose.yaml": f.expand(`
services:
  web: {APP, env_file: [web.env], labels: {region: '${REGION}'}}
  proxy: {OTHER, volumes: ["./proxy.conf:/proxy.conf:ro"]}
  db: {OTHER, volumes: ["DATA:/data", "./uploads:/uploads"]}
  ` + extraService + `
volumes:
  DATA: {OWNED}
`)})
	}
	request := func(artifact, commit string) deploy.Request {
		r := f.request("shop", artifact)
		r.Run, r.With.Env = fmt.Sprint("run-", f.grant), map[string]string{"COMMIT": commit}
		return r
	}
	writeTree(t, f.dir, map[string]string{"uploads/photo": "data"})
	var database, proxy, proxyVersion string
	wantLive := func(artifact, version string, services int) {
		t.Helper()
		f.wantRunning(project, artifact, "web")
		all, files := f.containers(project), readTree(t, f.dir)
		if web := all["web"].Config; !slices.Contains(web.Env, "MODE="+version) || web.Labels["region"] != "north" || len(all) != services {
			t.Fatalf("want %s with %d services, got %v with %v, %v", version, services, slices.Sorted(maps.Keys(all)), web.Env, web.Labels)
		}
		if files["proxy.conf"] != version || files["uploads/photo"] != "data" {
			t.Fatalf("want the files of %s, got %v", version, files)
		}
		if database != "" && all["db"].ID != database {
			t.Fatal("the database was recreated")
		}
		if version != proxyVersion && all["proxy"].ID == proxy {
			t.Fatal("the proxy was not recreated for its new configuration")
		}
		database, proxy, proxyVersion = all["db"].ID, all["proxy"].ID, version
	}

	one, two := commit("one", ""), commit("two", "cache: {OTHER}")
	requireSuccess(t, f.run(request(f.v1, one)))
	wantLive(f.v1, "one", 3)

	second := request(f.v1, two) // only the files change
	requireSuccess(t, f.run(second))
	wantLive(f.v1, "two", 4)
	for range 2 { // the second undo has nothing to do
		undo := request(f.v1, two)
		undo.Run, undo.Undo = second.Run, f.v1
		requireSuccess(t, f.run(undo))
		wantLive(f.v1, "one", 3)
	}
	requireSuccess(t, f.run(request(f.v2, two)))
	wantLive(f.v2, "two", 4)

	f.mustFail(request(f.v1, commit("invalid", "broken: [")), "compose.yaml")
	wantLive(f.v2, "two", 4)
	f.mustFail(request(buildTestImage(t, f.driver, "dial", "/nowhere"), commit("unhealthy", "")), "web")
	wantLive(f.v2, "two", 4)
	f.mustFail(request(f.v1, "main"), "not a full commit hash")
	f.mustFail(request(f.v1, strings.Repeat("1", 40)), "1111111")

	lost := request(f.v1, one) // the worker is lost after the checkout
	if _, err := openStack(t, f.driver, f.target).checkOutCommit(t.Context(), one, false, testReporter{t}); err != nil {
		t.Fatal(err)
	}
	f.driver.Settle(t.Context(), lost, testReporter{t})
	wantLive(f.v2, "two", 4)

	if err := os.RemoveAll(repo.Dir); err != nil {
		t.Fatal(err)
	}
	rollback := request(f.v1, one)
	rollback.Redeploy = events.KindRollback
	requireSuccess(t, f.run(rollback))
	wantLive(f.v1, "one", 3)
	f.mustRemove("shop", f.v1, deploy.ActionRemove)
}

func TestCompose_InvalidCommitSettings(t *testing.T) {
	for want, change := range map[string]func(*deploy.Request){
		"set repository, commit, compose":       func(r *deploy.Request) { delete(r.Target, "directory") },
		"not a relative path inside":            func(r *deploy.Request) { r.Target["compose"] = "../compose.yaml" },
		"env: MODE not used by commit":          func(r *deploy.Request) { r.With.Env = map[string]string{"COMMIT": "", "MODE": "x"} },
		"service (the service in it to deploy)": func(r *deploy.Request) { delete(r.Target, "service") },
	} {
		r := newStackRequest(1, "", map[string]any{"repository": "/src/shop", "commit": "$COMMIT", "directory": "/srv/shop", "compose": "compose.yaml", "service": "shop"})
		change(&r)
		if _, err := parseConfig(r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func TestCompose_RejectsMountedFilesOnRemoteHost(t *testing.T) {
	host := &dockerHost{endpoint: endpoint{host: "ssh://deploy@shop.acme.example"}, config: config{commitSource: commitSource{Directory: "/srv/shop"}}}
	c := &stackDeployment{composeStack: &composeStack{dockerHost: host}, commitFiles: manifest{"conf/nginx.conf": {}}}
	for source, rejected := range map[string]bool{"/srv/shop/conf": true, "/srv/shop": true, "/srv/shop/con": false, "/srv/shop/data": false, "conf": false} {
		c.model.Services = map[string]serviceModel{"proxy": {Volumes: []any{map[string]any{"source": source}}}}
		if err := c.checkMountsAreLocal(); (err != nil) != rejected {
			t.Errorf("%s: got error %v", source, err)
		}
	}
}
