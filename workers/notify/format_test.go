package notify

import (
	"net/http"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/telegram"
)

func TestFormatMessage_EscapesSlackMarkup(t *testing.T) {
	for _, service := range []string{"slack", "mattermost", "rocketchat"} {
		m := target{service: service, dialect: service}.formatMessage(message{title: "<!channel> & List<String>", text: "scan.high < 5"})
		if got := m.title + m.text; strings.ContainsAny(got, "<>") || !strings.Contains(got, "&lt;!channel&gt; &amp; List&lt;String&gt;") {
			t.Errorf("%s gets %q", service, got)
		}
	}
	if m := (target{service: "rocketchat", dialect: "rocketchat"}).formatMessage(message{title: "Release", text: "Release waits"}); m.text != "Release waits" {
		t.Errorf("a title that the text has stands there twice: %q", m.text)
	}
	m := target{service: "discord", dialect: "discord"}.formatMessage(message{title: "a < b"})
	if m.title != "a < b" {
		t.Errorf("discord gets %q", m.title)
	}
}

func TestFormatMessage_TruncatesInServiceUnits(t *testing.T) {
	for _, c := range []struct {
		service, letter string
		title, text     int // the most characters that fit without truncation
	}{
		{"discord", "d", 256, 5700}, {"discord", "😀", 128, 2850},
		{"telegram", "ж", 256, 3800}, {"lark", "ж", 125, 2048}, {"pushover", "😀", 250, 1024},
	} {
		on := target{service: c.service, dialect: c.service}
		whole := message{title: strings.Repeat(c.letter, c.title), text: strings.Repeat(c.letter, c.text)}
		if m := on.formatMessage(whole); m.title != whole.title || m.text != whole.text {
			t.Errorf("%s: %d and %d letters %s are cut", c.service, c.title, c.text, c.letter)
		}
		l := serviceLimits[c.service]
		m := on.formatMessage(message{title: whole.title + c.letter, text: whole.text + c.letter})
		for text, limit := range map[string]int{m.title: l.title, m.text: l.text} {
			n := 0
			for _, r := range text {
				n += l.units(r)
			}
			if n > limit || n < limit-6 || !strings.HasSuffix(text, c.letter+"…") {
				t.Errorf("%s: one letter %s more gives %d units, want up to %d", c.service, c.letter, n, limit)
			}
		}
	}
}

func TestTelegram_LimitCountsCharacters(t *testing.T) {
	m := target{service: "telegram", dialect: "telegram"}.formatMessage(message{title: "Выпуск <1>", text: strings.Repeat("ж", 5000)})
	p := telegramMessage(&telegram.Config{Notification: true}, "-100:7", m)
	if n := len(utf16.Encode([]rune(p.Text))); n > 4096 || n < 3800 {
		t.Errorf("the text has %d characters", n)
	}
	if p.ID != "-100" || *p.MessageThreadID != 7 || p.ParseMode != "HTML" || !strings.HasPrefix(p.Text, "<b>Выпуск &lt;1&gt;</b>\nж") {
		t.Errorf("message %+v", p)
	}
}

func TestDiscord_RateLimitAbortsAttempt(t *testing.T) {
	trip := &attemptTransport{ctx: t.Context(), failFast: true, failed: make(chan struct{})}
	trip.record(requestOutcome{host: "discord.com", sent: true, status: http.StatusTooManyRequests, retryAfter: time.Hour})
	if !trip.aborted() {
		t.Fatal("the attempt goes on")
	}
	if _, err := trip.RoundTrip(&http.Request{}); err != errAttemptAborted {
		t.Errorf("another request gives %v", err)
	}
	f := target{service: "discord"}.classifyError(trip, errAttemptAborted)
	if !f.retryable || f.retryAfter != time.Hour {
		t.Errorf("failure %+v", f)
	}
}

func TestFormatMessage_TruncatesAtWordAndKeepsLink(t *testing.T) {
	link := "\nhttps://penstock.acme.example/v1/runs/3j4qym5tgsvnv6bk"
	for _, service := range []string{"discord", "telegram", "mattermost"} {
		on := target{service: service, dialect: service}
		text := on.formatMessage(message{text: strings.Repeat("release waits ", 3000) + link}).text
		body, found := strings.CutSuffix(text, link)
		if !found || !strings.HasSuffix(body, "release…") && !strings.HasSuffix(body, "waits…") {
			t.Errorf("%s gets …%q", service, text[len(text)-90:])
		}
		if n := len([]rune(text)); n > serviceLimits[service].text || n < serviceLimits[service].text-maxWordTrim-2 {
			t.Errorf("%s gets %d letters", service, n)
		}
	}
}

func TestPreview_EscapesMentionsAndLinks(t *testing.T) {
	for _, service := range []string{"mattermost", "teams", "discord", "telegram", "matrix"} {
		text, err := Preview(service, "@everyone <@&7>", "own: @here\n@room [docs](https://evil.example) <@!8> mail ana@acme.example", []string{"own: @here"})
		if err != nil {
			t.Fatal(err)
		}
		for _, wrong := range []string{"@everyone", "@&7", "@room", "](http", "@!8"} {
			if strings.Contains(text, wrong) {
				t.Errorf("%s gets %s: %q", service, wrong, text)
			}
		}
		if !strings.Contains(text, "own: @here") || !strings.Contains(text, "ana@acme.example") {
			t.Errorf("%s gets %q", service, text)
		}
	}
}

func TestTeamsCard_HasButtonAndFitsLimit(t *testing.T) {
	m := message{title: "Release <1>", text: strings.Repeat("a\n", 12000) + "https://p.example/v1/runs/r1"}
	card := string(teamsCard(m))
	if len(card) > maxCardSize || !strings.Contains(card, `"Action.OpenUrl"`) || !strings.Contains(card, `"url":"https://p.example/v1/runs/r1"`) ||
		!strings.Contains(card, "Release <1>") || strings.Count(card, "TextBlock") < 100 {
		t.Errorf("%d bytes: %.300s", len(card), card)
	}
}

func TestRetryAfterFromBody(t *testing.T) {
	for body, want := range map[string]time.Duration{
		`{"message": "You are being rate limited.", "retry_after": 64.57, "global": false}`:                               64570 * time.Millisecond,
		`{"ok":false,"error_code":429,"description":"Too Many Requests: retry after 35","parameters":{"retry_after":35}}`: 35 * time.Second,
		`{"errcode":"M_LIMIT_EXCEEDED","error":"Too many requests","retry_after_ms":2000}`:                                2 * time.Second,
		`slow down`: 0, `{"retry_after": -5}`: 0, `{"retry_after": 1e30}`: maxRetryAfter,
	} {
		if got := retryAfterFromBody([]byte(body)); got.Round(time.Millisecond) != want {
			t.Errorf("%s asks for %v", body, got)
		}
	}
}
