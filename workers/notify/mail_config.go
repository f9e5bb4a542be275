package notify

import (
	"cmp"
	"errors"
	"fmt"
	"net/mail"
	"net/url"
	"os"
	"regexp"
	"strings"

	shoutsmtp "github.com/nicholas-fedor/shoutrrr/pkg/services/email/smtp"
)

// mailConfig is a parsed smtp:// URL.
type mailConfig struct {
	*shoutsmtp.Config
	from      *mail.Address
	to        []*mail.Address
	mechanism string // the SASL mechanism that the URL selects; "" to choose from the server's offer
}

// parseMailURL parses a URL with shoutrrr's documented parameters, plus auth=login.
func parseMailURL(rawURL string) (c mailConfig, err error) {
	u, err := url.Parse(rawURL)
	if err != nil {
		return c, errors.New("cannot parse the URL")
	}
	query := u.Query()
	for name := range query {
		if value := strings.ToUpper(query.Get(name)); strings.EqualFold(name, "auth") && (value == "LOGIN" || value == "PLAIN") {
			c.mechanism = value
			query.Set(name, "plain")
			u.RawQuery = query.Encode()
		}
	}
	var s shoutsmtp.Service
	if err := s.Initialize(u, nil); err != nil {
		return c, err
	}
	c.Config = s.Config
	switch c.Auth {
	case shoutsmtp.AuthTypes.CRAMMD5:
		c.mechanism = "CRAM-MD5"
	case shoutsmtp.AuthTypes.OAuth2:
		c.mechanism = "XOAUTH2"
	}
	if c.from, err = parseMailAddress(c.FromAddress); err != nil {
		return c, fmt.Errorf("the sender is %w", err)
	}
	c.from.Name = strings.Join(strings.Fields(printable(cmp.Or(c.FromName, c.from.Name))), " ")
	for i, text := range c.ToAddresses {
		to, err := parseMailAddress(text)
		if err != nil {
			return c, fmt.Errorf("recipient %d is %w", i+1, err)
		}
		c.to = append(c.to, to)
	}
	return c, nil
}

// phoneAddress matches the address of a fax or SMS gateway that has lost its plus sign.
var phoneAddress = regexp.MustCompile(`^ \d{7,}@`)

// parseMailAddress parses ADDRESS or NAME <ADDRESS> from a URL parameter. Decoding the
// parameter turned each plus sign into a space, so spaces inside the address are restored.
func parseMailAddress(text string) (*mail.Address, error) {
	if phoneAddress.MatchString(text) {
		text = "+" + text[1:]
	}
	text = strings.TrimSpace(text)
	start := strings.LastIndexByte(text, '<') + 1
	address, err := mail.ParseAddress(text[:start] + strings.ReplaceAll(text[start:], " ", "+"))
	if err != nil {
		return nil, errors.New("not a valid email address; use ADDRESS or NAME <ADDRESS>, separated by commas")
	}
	return address, nil
}

// greetingName returns the host name for EHLO.
func (c mailConfig) greetingName() string {
	name := c.ClientHost
	if name == "auto" {
		name, _ = os.Hostname() // on error, use the default
	}
	return cmp.Or(name, "localhost")
}
