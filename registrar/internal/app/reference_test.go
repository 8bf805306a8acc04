package app

import (
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/kubectlplugin"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

var update = flag.Bool("update", false, "rewrite docs/reference/commands.md")

const referenceIntro = `<!-- Do not edit: ` + "`make generate`" + ` writes this page from the commands' help. -->

# Commands

This page lists the commands and flags of the kubectl plugin and of the registrar. Every command prints its help with ` + "`-h` or `--help`" + `.
[The kubectl plugin](cli.md) shows how to use them.

| Command | Description |
|---|---|
`

// The reference page matches the commands and their flags.
func TestReference(t *testing.T) {
	// These variables change defaults.
	t.Setenv("ENVOY_MEMORY_LIMIT", "")
	t.Setenv("ENVOY_ADMIN_PATH", "")
	s := process.Streams{Out: io.Discard, Err: io.Discard}
	var index, sections strings.Builder
	for _, root := range []*cobra.Command{kubectlplugin.NewCommand(s, "kubectl"), newCommand(s)} {
		root.InitDefaultCompletionCmd()
		writeCommand(&index, &sections, root)
	}
	want, path := referenceIntro+index.String()+sections.String(), repo.Path("docs/reference/commands.md")
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Errorf("run `make generate`; -want +got:\n%s", diff)
	}
}

// writeCommand adds a command and its visible subcommands to the index and to the sections.
func writeCommand(index, w io.Writer, cmd *cobra.Command) {
	path, heading := cmd.CommandPath(), "###"
	if !cmd.HasParent() {
		heading = "##"
	}
	summary := strings.ToUpper(cmd.Short[:1]) + cmd.Short[1:] + "."
	fmt.Fprintf(index, "| [`%s`](#%s) | %s |\n", path, strings.ReplaceAll(path, " ", "-"), escapeCell(summary))
	cmd.InitDefaultVersionFlag()
	usage, description, subcommands := cmd.UseLine(), cmd.Long, cmd.Commands()
	if cmd.HasAvailableSubCommands() {
		usage = path + " COMMAND [flags]"
	}
	if cmd.Name() == "completion" { // cobra's subcommands differ only in the shell, so they share a section
		var shells []string
		for _, sub := range subcommands {
			shells = append(shells, sub.Name())
		}
		usage, cmd, subcommands = path+" "+strings.Join(shells, "|")+" [flags]", subcommands[0], nil
		description = "Prints a completion script for the executable `" + cmd.Root().Name() + "`. Add `--help` after the shell's name to see how to install it."
	}
	if description == "" {
		description = summary
	}
	fmt.Fprintf(w, "\n%s %s\n\n```text\n%s\n```\n", heading, path, usage)
	for paragraph := range strings.SplitSeq(strings.TrimSpace(description), "\n\n") {
		if strings.HasPrefix(paragraph, " ") || strings.Contains(paragraph, "\n ") { // indented text is preformatted
			fmt.Fprintf(w, "\n```text\n%s\n```\n", paragraph)
		} else {
			fmt.Fprintf(w, "\n%s\n", escapeMarkdown(paragraph))
		}
	}
	if cmd.Example != "" {
		fmt.Fprintf(w, "\n```sh\n%s\n```\n", strings.ReplaceAll(strings.TrimSpace(cmd.Example), "\n  ", "\n"))
	}
	writeFlags(w, "Flag", cmd.LocalNonPersistentFlags())
	writeFlags(w, "Flag of every subcommand", cmd.PersistentFlags())
	for _, sub := range subcommands {
		if sub.IsAvailableCommand() {
			writeCommand(index, w, sub)
		}
	}
}

// writeFlags writes a table of the visible flags, if there are any.
func writeFlags(w io.Writer, title string, flags *pflag.FlagSet) {
	if !flags.HasAvailableFlags() {
		return
	}
	fmt.Fprintf(w, "\n| %s | Default | Description |\n|---|---|---|\n", title)
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		valueType, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + valueType)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		value := f.DefValue
		if _, isList := f.Value.(pflag.SliceValue); isList {
			value = value[1 : len(value)-1]
		}
		if value == "" || value == "false" {
			value = ""
		} else {
			value = "`" + value + "` "
		}
		fmt.Fprintf(w, "| `%s` | %s| %s |\n", name, value, escapeCell(usage))
	})
}

// markdownSyntax matches a code span, a command in single quotes, a character with a meaning in Markdown, or the start
// of a line that would begin a list or underline a heading.
var markdownSyntax = regexp.MustCompile("`[^`]*`|'registrar[ a-z]*'|[`\\\\*_<>[\\]#&~$]|(?m:^[-+] |^[-=]+$|^\\d+[.)])")

// escapeMarkdown returns Markdown that renders as the text, with its commands as code.
func escapeMarkdown(text string) string {
	return markdownSyntax.ReplaceAllStringFunc(text, func(match string) string {
		last := len(strings.TrimSuffix(match, " ")) - 1
		if last > 0 && (match[0] == '`' || match[0] == '\'') {
			return "`" + match[1:last] + "`"
		}
		return match[:last] + `\` + match[last:]
	})
}

// escapeCell is like escapeMarkdown for a table, where a pipe ends the cell even inside a code span.
func escapeCell(text string) string {
	return strings.NewReplacer("|", `\|`, "\n", " ").Replace(escapeMarkdown(text))
}

// Help text cannot become HTML, emphasis, a list or another table cell.
func TestEscapeCell(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"<service>.*_[a]":                 `\<service\>.\*\_\[a\]`,
		"`a <b> | c` | d`":                "`a <b> \\| c` \\| d\\`",
		"- a\n1. b - c":                   `\- a 1\. b - c`,
		"the registrar's 'registrar run'": "the registrar's `registrar run`",
	} {
		if got := escapeCell(text); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
