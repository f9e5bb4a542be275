package notify_test

import (
	"cmp"
	"crypto/tls"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http/httptest"
	"net/mail"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/notify"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// mailServer runs the go-smtp server. It responds to RCPT and AUTH with the given replies,
// one per session, and repeats the last. It always rejects the recipient gone@x.example.
type mailServer struct {
	addr       string
	replies    []string
	mechanisms []string
	tls        *tls.Config // offered with STARTTLS, unless implicit is set
	implicit   bool

	mu       sync.Mutex
	sessions int
	rcpt     []string
	mails    []string
	login    string // the mechanism, user name and password of the last login
	greeting string
	from     string
	secure   bool // the last message came over TLS
}

func newMailServer(t *testing.T, replies ...string) *mailServer {
	return (&mailServer{replies: replies, mechanisms: []string{sasl.Plain}}).start(t)
}

func (s *mailServer) start(t *testing.T) *mailServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.addr = l.Addr().String()
	server := smtp.NewServer(s)
	server.AllowInsecureAuth, server.MaxLineLength, server.TLSConfig = true, 1000, s.tls
	if s.implicit {
		l = tls.NewListener(l, s.tls)
	}
	var wg sync.WaitGroup
	wg.Go(func() { server.Serve(l) })
	t.Cleanup(func() { server.Close(); l.Close(); wg.Wait() })
	return s
}

func (s *mailServer) NewSession(c *smtp.Conn) (smtp.Session, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	session := &mailSession{mailServer: s, conn: c}
	if len(s.replies) > 0 {
		code, text, _ := strings.Cut(s.replies[min(s.sessions, len(s.replies)-1)], " ")
		if n, _ := strconv.Atoi(code); n >= 400 {
			session.reply = &smtp.SMTPError{Code: n, EnhancedCode: smtp.NoEnhancedCode, Message: text}
		}
	}
	s.sessions++
	return session, nil
}

type mailSession struct {
	*mailServer
	conn  *smtp.Conn
	reply error
}

func (s *mailSession) Reset()                   {}
func (s *mailSession) Logout() error            { return nil }
func (s *mailSession) AuthMechanisms() []string { return s.mechanisms }

func (s *mailSession) Auth(mechanism string) (sasl.Server, error) {
	if !slices.Contains(s.mechanisms, mechanism) {
		return nil, smtp.ErrAuthUnknownMechanism
	}
	check := func(_, user, password string) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.login = mechanism + " " + user + " " + password
		return s.reply
	}
	if mechanism == sasl.Login {
		return &loginServer{check: check}, nil
	}
	return sasl.NewPlainServer(check), nil
}

// loginServer implements AUTH LOGIN, for which go-sasl has only a client.
type loginServer struct {
	user  string
	check func(identity, user, password string) error
}

func (l *loginServer) Next(response []byte) (challenge []byte, done bool, err error) {
	switch {
	case response == nil:
		return []byte("Username:"), false, nil
	case l.user == "":
		l.user = string(response)
		return []byte("Password:"), false, nil
	}
	return nil, true, l.check("", l.user, string(response))
}

func (s *mailSession) Mail(from string, _ *smtp.MailOptions) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.from, s.greeting = from, s.conn.Hostname()
	_, s.secure = s.conn.TLSConnectionState()
	return nil
}

func (s *mailSession) Rcpt(to string, _ *smtp.RcptOptions) error {
	if to == "gone@x.example" {
		return &smtp.SMTPError{Code: 550, Message: "no such mailbox"}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rcpt = append(s.rcpt, to)
	return s.reply
}

func (s *mailSession) Data(r io.Reader) error {
	text, err := io.ReadAll(r)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.mails = append(s.mails, string(text))
	}
	return err
}

// mustSend sends a message to url, and returns it as the server received it.
func (s *mailServer) mustSend(t *testing.T, url, title string) *mail.Message {
	t.Helper()
	if r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": url, "title": title, "text": "x"}); r.Error != nil {
		t.Fatalf("%s: %v", url, r.Error)
	}
	_, _, mails := s.got()
	m, err := mail.ReadMessage(strings.NewReader(mails[len(mails)-1]))
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// got returns what the server has received.
func (s *mailServer) got() (sessions int, rcpt, mails []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessions, s.rcpt, s.mails
}

func (s *mailServer) url() string {
	return "smtp://" + s.addr + "/?from=penstock@x.example&fromname=Penstock&to=ana@x.example,li+ops@x.example"
}

func TestMail_PreventsHeaderInjection(t *testing.T) {
	s := newMailServer(t)
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": s.url(), "title": "Freigabe für\r\nBcc: eve@x.example", "text": "größer\n.\nthan"})
	if r.Outcome != events.Succeeded || r.Outputs["service"] != "smtp" {
		t.Fatalf("result %+v, error %v", r, r.Error)
	}
	_, rcpt, mails := s.got()
	if want := []string{"ana@x.example", "li+ops@x.example"}; !slices.Equal(rcpt, want) {
		t.Errorf("recipients %q, want %q", rcpt, want)
	}
	m, err := mail.ReadMessage(strings.NewReader(mails[0]))
	if err != nil {
		t.Fatal(err)
	}
	subject, err := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	if err != nil || subject != "Freigabe für Bcc: eve@x.example" || m.Header.Get("Bcc") != "" {
		t.Errorf("subject %q (%v), Bcc %q; want the title in one header", subject, err, m.Header.Get("Bcc"))
	}
	body, err := io.ReadAll(quotedprintable.NewReader(m.Body))
	if got := strings.ReplaceAll(strings.TrimRight(string(body), "\r\n"), "\r\n", "\n"); err != nil || got != "größer\n.\nthan" {
		t.Errorf("body %q, %v", got, err)
	}
}

func TestMail_MessageIDIsStable(t *testing.T) {
	s := newMailServer(t)
	for range 2 {
		job := workertest.New(t, map[string]any{"channel": "c", "url": s.url(), "text": "x"})
		if r := notify.New(localOptions).Do(t.Context(), job); r.Error != nil {
			t.Fatal(r.Error)
		}
	}
	_, _, mails := s.got()
	id := func(i int) string {
		m, err := mail.ReadMessage(strings.NewReader(mails[i]))
		if err != nil {
			t.Fatal(err)
		}
		return m.Header.Get("Message-ID")
	}
	if id(0) != id(1) || !strings.HasSuffix(id(0), "@x.example>") {
		t.Errorf("ids %q and %q, want the same", id(0), id(1))
	}
}

func TestMail_RetriesTransientFailure(t *testing.T) {
	s := newMailServer(t, "451 4.3.0 later", "250 ok")
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": s.url(), "text": "x"})
	sessions, _, mails := s.got()
	if r.Outcome != events.Succeeded || sessions != 2 || len(mails) != 1 {
		t.Errorf("result %+v (%v), %d sessions, %d mails; want one mail in the second", r, r.Error, sessions, len(mails))
	}
}

func TestMail_DoesNotRetryRejection(t *testing.T) {
	s := newMailServer(t, "550 5.1.1 nobody here")
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": s.url(), "text": "x"})
	wantFailure(t, r, "channel_refused", false)
	if sessions, _, _ := s.got(); sessions != 1 || !strings.Contains(r.Error.Message, "nobody here") {
		t.Errorf("%d sessions, message %q", sessions, r.Error.Message)
	}
}

func TestMail_RequiresSTARTTLS(t *testing.T) {
	s := newMailServer(t)
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": s.url() + "&requirestarttls=yes", "text": "x"})
	wantFailure(t, r, "channel_refused", false)
	if _, _, mails := s.got(); len(mails) != 0 || !strings.Contains(r.Error.Message, "STARTTLS") {
		t.Errorf("%d mails, message %q", len(mails), r.Error.Message)
	}
}

func TestMail_ChoosesLoginMechanism(t *testing.T) {
	for _, c := range []struct{ offered, option, want string }{
		{"LOGIN XOAUTH2", "", "LOGIN"}, // Microsoft 365
		{"NTLM LOGIN", "", "LOGIN"},    // Exchange
		{"CRAM-MD5 LOGIN PLAIN", "", "PLAIN"},
		{"PLAIN LOGIN", "&auth=login", "LOGIN"},
	} {
		s := (&mailServer{mechanisms: strings.Fields(c.offered)}).start(t)
		s.mustSend(t, strings.Replace(s.url(), "//", "//ci:hunter2@", 1)+c.option, "")
		if s.login != c.want+" ci hunter2" {
			t.Errorf("server offers %s, URL has %q: login %q, want %s", c.offered, c.option, s.login, c.want)
		}
	}
}

func TestMail_TLS(t *testing.T) {
	https := httptest.NewTLSServer(nil) // only for its certificate
	https.Close()
	for option, implicit := range map[string]bool{"": false, "&encryption=ImplicitTLS": true} {
		s := (&mailServer{tls: &tls.Config{Certificates: https.TLS.Certificates}, implicit: implicit}).start(t)
		r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": s.url() + option, "text": "x"})
		if wantFailure(t, r, "channel_unreachable", true); !strings.Contains(r.Error.Message, "certificate") {
			t.Errorf("untrusted certificate: %v", r.Error)
		}
		if s.mustSend(t, s.url()+option+"&skiptlsverify=yes", ""); !s.secure {
			t.Errorf("%q: the message was not encrypted", option)
		}
	}
}

func TestMail_GreetsWithHostName(t *testing.T) {
	s := newMailServer(t)
	s.mustSend(t, s.url()+"&clienthost=auto", "")
	if want, _ := os.Hostname(); s.greeting != want {
		t.Errorf("greeting %q, want %q", s.greeting, want)
	}
}

func TestMail_FoldsLongHeaders(t *testing.T) {
	s := newMailServer(t)
	url := s.url() + strings.Repeat(",somebody.with.a.long.name@x.example", 60)
	for title, want := range map[string]string{strings.Repeat("決済画面の不具合修正", 25): "", strings.Repeat("Ошибка ", 60) + "!": "", strings.Repeat("a", 2000): strings.Repeat("a", 899) + "…"} {
		m := s.mustSend(t, url, title)
		if subject, err := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject")); err != nil || subject != cmp.Or(want, title) {
			t.Errorf("subject %q, %v; want %q", subject, err, cmp.Or(want, title))
		}
		if to, err := m.Header.AddressList("To"); err != nil || len(to) != 62 {
			t.Errorf("%d recipients, %v", len(to), err)
		}
	}
}

func TestMail_AddressForms(t *testing.T) {
	s := newMailServer(t)
	m := s.mustSend(t, "smtp://"+s.addr+"/?from=Release Bot <ci+cd@x.example>&to=a@x.example, b@x.example,%20Li Wei <li+ops@x.example>,+15551234567@x.example", "")
	if _, rcpt, _ := s.got(); !slices.Equal(rcpt, []string{"a@x.example", "b@x.example", "li+ops@x.example", "+15551234567@x.example"}) {
		t.Errorf("recipients %q", rcpt)
	}
	if from := m.Header.Get("From"); s.from != "ci+cd@x.example" || from != `"Release Bot" <ci+cd@x.example>` {
		t.Errorf("sender %q, header %q", s.from, from)
	}
}

func TestMail_DeliversDespiteRejectedRecipient(t *testing.T) {
	s := newMailServer(t)
	r, _ := runNotify(t, localOptions, map[string]any{"channel": "c", "url": s.url() + ",gone@x.example", "text": "x"})
	wantFailure(t, r, "channel_refused", false)
	if _, _, mails := s.got(); len(mails) != 1 || !strings.Contains(r.Error.Message, "2 of 3 recipients and rejected recipient 3: 550") {
		t.Errorf("%d mails, message %q", len(mails), r.Error.Message)
	}
}
