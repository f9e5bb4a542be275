package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"strconv"
	"strings"

	"github.com/nicholas-fedor/shoutrrr/pkg/services/chat/telegram"
)

// sendTelegram sends m to each chat. shoutrrr only parses the URL, because its client
// measures length in bytes and so allows only half of Telegram's limit for non-Latin
// scripts.
func sendTelegram(ctx context.Context, client *http.Client, c *telegram.Config, m message) error {
	for _, chat := range c.Chats {
		body, err := json.Marshal(telegramMessage(c, chat, m))
		if err != nil {
			return err
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://api.telegram.org/bot"+c.Token+"/sendMessage", bytes.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/json")
		res, err := client.Do(req)
		if err != nil {
			return err
		}
		var answer struct {
			OK          bool   `json:"ok"`
			Description string `json:"description"`
		}
		err = json.NewDecoder(res.Body).Decode(&answer)
		res.Body.Close()
		if err != nil {
			return fmt.Errorf("cannot read the response: %w", err)
		}
		if !answer.OK {
			return errors.New(answer.Description)
		}
	}
	return nil
}

// telegramMessage builds the message for one chat, given as "id" or "id:thread". A
// title requires HTML, so it is omitted in other parse modes.
func telegramMessage(c *telegram.Config, chat string, m message) telegram.SendMessagePayload {
	id, thread, _ := strings.Cut(chat, ":")
	p := telegram.SendMessagePayload{ID: id, Text: m.text, DisableNotification: !c.Notification, DisablePreview: !c.Preview}
	if n, err := strconv.Atoi(thread); err == nil {
		p.MessageThreadID = &n
	}
	title := m.title
	if title == "" {
		title = c.Title
	}
	mode := c.ParseMode
	if mode == telegram.ParseModes.None && title != "" {
		mode, p.Text = telegram.ParseModes.HTML, html.EscapeString(p.Text)
	}
	if mode != telegram.ParseModes.None {
		p.ParseMode = mode.String()
	}
	if mode == telegram.ParseModes.HTML && title != "" {
		p.Text = "<b>" + html.EscapeString(title) + "</b>\n" + p.Text
	}
	return p
}
