package terminal

// Style colours text if Colour is set.
type Style struct {
	Colour bool
	// ASCII replaces Unicode symbols with ASCII substitutes.
	ASCII bool
}

func (s Style) paint(code, text string) string {
	if !s.Colour || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// Bold makes text bold.
func (s Style) Bold(t string) string { return s.paint("1", t) }

// Dim marks less important text.
func (s Style) Dim(t string) string { return s.paint("2", t) }

// Red marks a failure.
func (s Style) Red(t string) string { return s.paint("31", t) }

// Green marks a success.
func (s Style) Green(t string) string { return s.paint("32", t) }

// Yellow marks a warning.
func (s Style) Yellow(t string) string { return s.paint("33", t) }

// Blue marks log reads and writes, and work in progress.
func (s Style) Blue(t string) string { return s.paint("36", t) }

// Sign returns a character, or its ASCII substitute.
func (s Style) Sign(unicode, ascii string) string {
	if s.ASCII {
		return ascii
	}
	return unicode
}
