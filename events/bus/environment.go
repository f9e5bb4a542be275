package bus

import "os"

// FromEnvironment returns a copy of c with overrides from the environment variables
// NATS_URL, NATS_USER, NATS_PASSWORD, NATS_CREDS and NATS_CA. It returns nil if c is
// nil and NATS_URL is not set. A different user is a different principal, so NATS_USER
// also sets the name and clears the previous user's secrets.
func FromEnvironment(c *Credential) *Credential {
	url := os.Getenv("NATS_URL")
	if c == nil && url == "" {
		return nil
	}
	out := Credential{}
	if c != nil {
		out = *c
	}
	if url != "" {
		out.URL = url
	}
	if user := os.Getenv("NATS_USER"); user != "" && user != out.User {
		out.User, out.Name, out.Password, out.Creds, out.InboxPrefix, out.Token = user, user, "", "", "", ""
	}
	if password := os.Getenv("NATS_PASSWORD"); password != "" {
		out.Password = password
	}
	if creds := os.Getenv("NATS_CREDS"); creds != "" {
		out.Creds, out.User, out.Password = creds, "", ""
	}
	if ca := os.Getenv("NATS_CA"); ca != "" {
		out.CA = ca
	}
	if out.Kind == "" {
		out.Kind = KindUser
	}
	return &out
}
