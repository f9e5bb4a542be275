package forge

import (
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// SetCloudAPIRoot points a Bitbucket Cloud mirror at a different API root.
func SetCloudAPIRoot(m connect.Mirror, root string) {
	api, err := forgeapi.New(forgeapi.Options{Kind: forgeapi.Bitbucket, API: root, Token: func() (string, error) { return "", nil }})
	if err != nil {
		panic(err)
	}
	m.(*Mirror).provider.(bitbucketCloud).Client.Client = api
}

var (
	EscapeMarkdown   = escapeMarkdown
	SelectConnection = selectConnection
)
