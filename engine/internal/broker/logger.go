package broker

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
)

// serverLog adapts the embedded server's logging to slog.
type serverLog struct {
	log   *slog.Logger
	fatal chan string // receives the first fatal error
	// onFrozen is called when the server fails to write to a stream. That stream accepts
	// no further writes.
	onFrozen func(reason string)
}

func (l *serverLog) Noticef(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }
func (l *serverLog) Warnf(format string, v ...any) {
	l.log.Log(context.Background(), warningLevel(format), fmt.Sprintf(format, v...))
}
func (l *serverLog) Errorf(format string, v ...any) {
	text := fmt.Sprintf(format, v...)
	l.log.Error(text)
	if strings.Contains(format, "Critical write error") {
		l.onFrozen(text)
	}
}
func (l *serverLog) Debugf(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }
func (l *serverLog) Tracef(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }

func (l *serverLog) Fatalf(format string, v ...any) {
	text := fmt.Sprintf(format, v...)
	l.log.Error(text)
	select {
	case l.fatal <- text:
	default:
	}
}

// warningLevel returns the log level for a server warning. Rebuilding an index after a
// kill is harmless, because the messages are intact.
func warningLevel(format string) slog.Level {
	if strings.Contains(format, "will rebuild") || strings.Contains(format, "Recovering stream state from index errored") {
		return slog.LevelDebug
	}
	return slog.LevelWarn
}
