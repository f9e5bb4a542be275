package notify

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"html"
	"io"
	"net"
	"net/textproto"
	"slices"
	"strings"
	"time"

	shoutsmtp "github.com/nicholas-fedor/shoutrrr/pkg/services/email/smtp"
	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"
)

// sendMail sends m over SMTP. shoutrrr only parses the URL, because its client dials
// without the guard and sets no deadline after the greeting.
func (t target) sendMail(ctx context.Context, g *guard, m message) *failure {
	c, err := parseMailURL(t.url)
	if err != nil {
		return &failure{code: codeURL, text: "invalid URL for service smtp: " + t.redact.clean(err.Error())}
	}
	ctx, cancel := context.WithCancel(ctx) // closes the connection
	defer cancel()
	client, err := connectSMTP(ctx, g, c)
	var rejected []string
	if err == nil {
		rejected, err = transmitMail(client, composeMail(c, m))
	}
	switch {
	case err != nil:
		return t.mailFailure(ctx, c.Host, err)
	case len(rejected) > 0: // final, so that the others do not get the message again
		return &failure{code: codeRefused, text: fmt.Sprintf("mail server %s accepted the message for %d of %d recipients and rejected %s",
			c.Host, len(c.to)-len(rejected), len(c.to), t.redact.clean(strings.Join(rejected, "; ")))}
	}
	return nil
}

// errUnanswered means that the whole message was sent but the server did not respond.
var errUnanswered = errors.New("no response to the message")

// mailFailure converts the error of an SMTP session to a failure.
func (t target) mailFailure(ctx context.Context, host string, err error) *failure {
	if text, no := deniedReason(err); no {
		return &failure{code: codeDenied, text: "smtp: " + text}
	}
	reason := err
	if ctx.Err() != nil {
		reason = context.Cause(ctx)
	}
	text := t.redact.clean(reason.Error())
	switch {
	case errors.Is(err, errUnanswered):
		return &failure{code: codeUnanswered, text: fmt.Sprintf("mail server %s received the message but did not confirm it: %s", host, text)}
	case ctx.Err() != nil || isTransientMailError(err):
		return &failure{code: codeUnreachable, text: fmt.Sprintf("mail server %s: %s", host, text), retryable: true}
	}
	return &failure{code: codeRefused, text: fmt.Sprintf("mail server %s: %s", host, text)}
}

// isTransientMailError reports whether err is a temporary rejection or a connection
// problem. Other errors, such as a server without STARTTLS, need a change of settings.
func isTransientMailError(err error) bool {
	if reply, ok := errors.AsType[*textproto.Error](err); ok {
		return reply.Code < 500
	}
	return errors.As(err, new(net.Error)) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.As(err, new(textproto.ProtocolError)) || errors.As(err, new(*tls.CertificateVerificationError))
}

// connectSMTP opens an authenticated session, which is closed when ctx is done.
func connectSMTP(ctx context.Context, g *guard, c mailConfig) (*smtp.Client, error) {
	secured := &tls.Config{ServerName: c.Host, MinVersion: tls.VersionTLS12, InsecureSkipVerify: c.SkipTLSVerify}
	implicitTLS := c.Encryption == shoutsmtp.EncImplicitTLS || c.Encryption == shoutsmtp.EncAuto && c.Port == shoutsmtp.ImplicitTLSPort
	policy := mail.TLSOpportunistic
	switch {
	case implicitTLS || c.Encryption == shoutsmtp.EncNone || !c.UseStartTLS:
		policy = mail.NoTLS
	case c.RequireStartTLS || c.Encryption == shoutsmtp.EncExplicitTLS:
		policy = mail.TLSMandatory
	}
	dial := func(_ context.Context, network, _ string) (net.Conn, error) {
		conn, err := g.dial(ctx, network, net.JoinHostPort(c.Host, fmt.Sprint(c.Port)), "25", "465", "587", "2525")
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		if implicitTLS {
			return tls.Client(conn, secured), nil
		}
		return conn, nil
	}
	options := []mail.Option{mail.WithDialContextFunc(dial), mail.WithHELO(c.greetingName()), mail.WithTLSPolicy(policy), mail.WithTLSConfig(secured),
		mail.WithTimeout(24 * time.Hour)} // ctx limits the session
	if c.Auth != shoutsmtp.AuthTypes.None {
		options = append(options, mail.WithSMTPAuthCustom(&negotiatedAuth{config: c}))
	}
	client, err := mail.NewClient(c.Host, options...)
	if err != nil {
		return nil, err
	}
	return client.DialToSMTPClientWithContext(ctx)
}

// negotiatedAuth authenticates with the URL's mechanism, or else one that the server
// offers. The library's own choice prefers NTLM and CRAM-MD5, which many servers offer
// but cannot verify for every account.
type negotiatedAuth struct {
	smtp.Auth
	config mailConfig
}

func (a *negotiatedAuth) Start(server *smtp.ServerInfo) (string, []byte, error) {
	c := a.config
	for _, mechanism := range []string{"PLAIN", "LOGIN", "CRAM-MD5"} {
		if c.mechanism == "" && slices.ContainsFunc(server.Auth, func(offered string) bool { return strings.EqualFold(offered, mechanism) }) {
			c.mechanism = mechanism
		}
	}
	switch c.mechanism {
	case "LOGIN":
		a.Auth = smtp.LoginAuth(c.Username, c.Password, c.Host, false)
	case "CRAM-MD5":
		a.Auth = smtp.CRAMMD5Auth(c.Username, c.Password)
	case "XOAUTH2":
		a.Auth = smtp.XOAuth2Auth(c.Username, c.Password)
	default:
		a.Auth = smtp.PlainAuth("", c.Username, c.Password, c.Host, false)
	}
	return a.Auth.Start(server)
}

// transmitMail sends msg and describes the recipients that the server rejected
// permanently. The library's Send would deliver to nobody in that case. After a temporary
// rejection nothing is sent, so that a retry creates no duplicates.
func transmitMail(client *smtp.Client, msg *mail.Msg) (rejected []string, err error) {
	from, err := msg.GetSender(false)
	if err != nil {
		return nil, err
	}
	recipients, err := msg.GetRecipients()
	if err != nil {
		return nil, err
	}
	if err := client.Mail(from); err != nil {
		return nil, err
	}
	for i, to := range recipients {
		if err := client.Rcpt(to); err != nil {
			if rejected = append(rejected, fmt.Sprintf("recipient %d: %v", i+1, err)); isTransientMailError(err) || len(rejected) == len(recipients) {
				return nil, err
			}
		}
	}
	w, err := client.Data()
	if err != nil {
		return nil, err
	}
	if _, err := msg.WriteTo(w); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		if _, answered := errors.AsType[*textproto.Error](err); answered {
			return nil, err
		}
		return nil, fmt.Errorf("%w: %w", errUnanswered, err)
	}
	_ = client.Quit() // the server already accepted the message
	return rejected, nil
}

// maxSubject is the length of a subject in characters. A header is folded only between
// words, and a line has at most 998 bytes.
const maxSubject = 900

// composeMail builds the email. Its Message-ID is derived from the task ID, so that a
// duplicate from a retry can be recognized.
func composeMail(c mailConfig, m message) *mail.Msg {
	if m.title == "" {
		m.title = strings.Join(strings.Fields(printable(c.Subject)), " ")
	}
	id := sha256.Sum256([]byte(m.id + "\x00" + m.channel))
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	msg.FromMailAddress(c.from)
	msg.ToMailAddress(c.to...)
	msg.Subject(truncate(m.title, maxSubject, runeUnits))
	msg.SetMessageIDWithValue(fmt.Sprintf("%x%s", id[:16], c.from.Address[strings.LastIndexByte(c.from.Address, '@'):]))
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	if c.UseHTML {
		msg.SetBodyString(mail.TypeTextHTML, "<pre>"+html.EscapeString(m.text)+"</pre>")
	} else {
		msg.SetBodyString(mail.TypeTextPlain, m.text)
	}
	return msg
}
