// Package page reads the code blocks of the pages under docs, so that tests can run them
// unchanged, and the text of the console's pages.
package page

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// Block is a fenced code block of a Markdown page.
type Block struct {
	// Heading is the last heading before the block, with its number signs.
	Heading  string
	Language string
	// Text lacks the indentation of the block's fence.
	Text string
}

// ParseBlocks returns all code blocks of a Markdown text.
func ParseBlocks(text string) (blocks []Block) {
	var heading, indentation string
	inside := false
	for line := range strings.Lines(text) {
		language, isFence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case isFence && !inside:
			inside = true
			indentation, _, _ = strings.Cut(line, "`")
			blocks = append(blocks, Block{Heading: heading, Language: language})
		case isFence:
			inside = false
		case inside:
			blocks[len(blocks)-1].Text += strings.TrimPrefix(line, indentation)
		case strings.HasPrefix(line, "#"):
			heading = strings.TrimSpace(line)
		}
	}
	return blocks
}

// FindBlocks returns the text of each code block that has this language and starts with prefix.
func FindBlocks(text, language, prefix string) (found []string) {
	for _, block := range ParseBlocks(text) {
		if block.Language == language && strings.HasPrefix(block.Text, prefix) {
			found = append(found, block.Text)
		}
	}
	return found
}

// Script returns the sh blocks of a Markdown page as one bash script. If heading is not empty, it returns only the
// blocks of that section and its subsections.
func Script(path, heading string) (string, error) {
	script, err := joinBlocks(path, heading, "sh")
	if err == nil && script == "" {
		return "", fmt.Errorf("%s: no sh block under %q", path, heading)
	}
	return script, err
}

// Sample returns the text blocks of a section, which show the output of its Script.
func Sample(path, heading string) (string, error) { return joinBlocks(path, heading, "text") }

func joinBlocks(path, heading, language string) (string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	section, err := extractSection(string(text), heading)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return strings.Join(FindBlocks(section, language, ""), ""), nil
}

// JoinScripts returns the scripts of several sections of a page, in the order of headings.
func JoinScripts(path string, headings ...string) (string, error) {
	var all strings.Builder
	for _, heading := range headings {
		script, err := Script(path, heading)
		if err != nil {
			return "", err
		}
		all.WriteString(script)
	}
	return all.String(), nil
}

// extractSection returns the lines after a heading, up to the next heading of the same or a higher level.
func extractSection(text, heading string) (string, error) {
	if heading == "" {
		return text, nil
	}
	_, rest, found := strings.Cut(text, "\n"+heading+"\n")
	if !found {
		return "", fmt.Errorf("no heading %q", heading)
	}
	level := len(heading) - len(strings.TrimLeft(heading, "#"))
	var out strings.Builder
	code := false
	for line := range strings.Lines(rest) {
		if strings.HasPrefix(line, "```") {
			code = !code
		}
		marks := len(line) - len(strings.TrimLeft(line, "#"))
		if !code && marks > 0 && marks <= level {
			break
		}
		out.WriteString(line)
	}
	return out.String(), nil
}

var punctuation = regexp.MustCompile(`[^\w -]`)

// FormatAnchor returns the anchor that GitHub gives to a heading with this text.
func FormatAnchor(heading string) string {
	return strings.ReplaceAll(strings.ToLower(punctuation.ReplaceAllString(heading, "")), " ", "-")
}
