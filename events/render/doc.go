// Package render turns API values into the text that the CLI, the console, chat and
// Git providers show, so that all of them say the same thing. It also formats
// durations, times and lists, and truncates strings.
//
// It returns plain text, which may contain text that users wrote. Callers escape it
// and add their own layout and links. The wording can change in any release, so
// programs should read the typed values in package events instead of parsing it.
package render
