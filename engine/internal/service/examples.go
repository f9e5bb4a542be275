package service

// Example values that several rows of the Operations table share.

type object = map[string]any

const (
	exampleID      = "01976b3e9d1c4f6a51f0a9c2"
	exampleDigest  = "sha256:2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae"
	exampleSummary = "Waiting for release-manager to approve production (1 of 2 approvals)"
)

var (
	exampleRun = object{"id": exampleID, "workflow": "release", "definition": exampleDigest, "title": "shop 9b2f1c", "status": "waiting",
		"state": "approve", "requestedBy": "marta", "startedAt": "2026-05-04T09:30:00Z", "records": 14}
	exampleWait = object{"state": "approve", "what": "approval", "summary": exampleSummary,
		"missing": []any{"needs 1 more approval from release-manager"}, "have": []any{"ana (release-manager) approved at 09:41 UTC"}, "content": exampleDigest,
		"environments": []any{"production"}, "seats": []any{object{"role": "release-manager", "count": 2, "taken": 1}}, "can": []any{"li"}, "people": examplePeople}
	examplePeople  = []any{object{"user": "li", "roles": []any{"release-manager"}, "can": true}}
	exampleMeasure = object{"deployments": 41, "perWeek": 3.2, "leadTime": object{"of": 40, "median": 19200, "slow": 86400}, "failed": 2, "failRate": 0.049,
		"recovery": object{"of": 2, "median": 1080, "slow": 1500, "few": true}, "rework": 1, "reworkRate": 0.024}
	exampleApplied = object{"kind": "Workflow", "name": "release", "digest": exampleDigest}
)

var exampleChange = object{"id": exampleID + "/2", "kind": "deploy", "environment": "production", "at": "2026-10-04T09:30:00Z", "result": "succeeded", "run": exampleID,
	"workflow": "release", "startedBy": "marta", "approvals": []any{object{"by": "li", "roles": []string{"release-manager"}, "decision": "approved", "at": "2026-10-04T09:29:00Z"}},
	"tests": object{"passed": 212, "failed": 0}}

var exampleConnection = object{"name": "github", "kind": "github", "address": "https://penstock.acme.example/v1/webhooks/github", "repositories": []any{"acme/checkout"},
	"secrets": []any{"token", "webhook"}, "by": "ana", "at": "2026-11-23T15:15:37Z"}

var examplePlan = object{"id": exampleID, "environment": "production", "commitsRemoved": 3,
	"current":   object{"at": "2026-05-04T09:30:00Z", "artifact": exampleDigest, "run": exampleID, "status": "live"},
	"target":    object{"at": "2026-05-03T14:00:00Z", "artifact": exampleDigest, "run": exampleID, "status": "replaced"},
	"approvals": []any{object{"state": "approve", "missing": []string{"needs 1 approval from release-manager"}, "can": []string{"li"}, "people": examplePeople}}}

var (
	exampleCause           = object{"id": "72d3162e", "source": "github/acme/shop", "type": "dev.cdevents.change.merged.0.3.0"}
	exampleIncoming        = object{"id": "7d1kq2n8xw4m5c0e", "receivedAt": "2026-05-04T09:30:00Z", "cause": exampleCause, "outcome": "ignored"}
	exampleIncomingDetails = object{"id": "7d1kq2n8xw4m5c0e", "receivedAt": "2026-05-04T09:30:00Z", "cause": exampleCause, "outcome": "ignored", "publisher": "event:github",
		"fields": object{"data": object{"customData": object{"branch": "next"}}},
		"triggers": []any{object{"workflow": "release", "trigger": 1, "event": "dev.cdevents.change.merged.*", "result": "conditionFalse",
			"when": []any{object{"source": "event.data.customData.branch", "depth": 1, "value": "next"}}}}}
)
