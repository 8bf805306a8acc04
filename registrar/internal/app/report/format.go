package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// Format is the value of -o. The zero value prints text.
type Format string

// The output formats.
const (
	Text Format = "text"
	JSON Format = "json"
	YAML Format = "yaml"
)

// AddFlag adds -o to a command, with the default Text.
func (f *Format) AddFlag(cmd *cobra.Command) {
	*f = Text
	addOutputFlag(cmd, f, "output format: text, json or yaml", listFormats())
}

func addOutputFlag(cmd *cobra.Command, value pflag.Value, usage string, formats []string) {
	cmd.Flags().VarP(value, "output", "o", usage)
	// This fails only for a flag that is missing or already has a completion.
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp))
}

func listFormats() []string { return []string{string(Text), string(JSON), string(YAML)} }

// Set implements pflag.Value.
func (f *Format) Set(value string) error {
	if !slices.Contains(listFormats(), value) {
		return errors.New("use text, json or yaml")
	}
	*f = Format(value)
	return nil
}

// String implements pflag.Value.
func (f Format) String() string { return string(f) }

// Type implements pflag.Value.
func (Format) Type() string { return "string" }

// Print writes doc as JSON or YAML, or calls printText.
func (f Format) Print(w io.Writer, doc any, printText func(io.Writer) error) error {
	switch f {
	case JSON:
		return status.PrintJSON(w, doc)
	case YAML: // by way of JSON, so that both formats have the same fields
		raw, err := json.Marshal(doc)
		if err != nil {
			return err
		}
		return printYAML(w, raw)
	default:
		return printText(w)
	}
}

// PrintEncoded writes a registrar's output, including the fields that this release does not know. For YAML, raw must be
// JSON. For the other formats it is written unchanged.
func (f Format) PrintEncoded(w io.Writer, raw []byte) error {
	if f == YAML {
		return printYAML(w, raw)
	}
	_, err := w.Write(raw)
	return err
}

// printYAML converts JSON to YAML with sorted keys, as kubectl does. It does not parse the JSON as YAML, which would
// reject some characters that JSON allows in strings.
func printYAML(w io.Writer, raw []byte) error {
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	var doc any
	if err := dec.Decode(&doc); err != nil {
		return fmt.Errorf("convert the registrar's response to YAML: %w", err)
	}
	enc := yaml.NewEncoder(w)
	enc.SetIndent(2)
	enc.CompactSeqIndent()
	if err := enc.Encode(convertNumbers(doc)); err != nil {
		return err
	}
	return enc.Close()
}

// convertNumbers replaces each json.Number, which the encoder would quote, with a scalar that has the same digits.
func convertNumbers(value any) any {
	switch v := value.(type) {
	case json.Number:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: v.String()}
	case []any:
		for i := range v {
			v[i] = convertNumbers(v[i])
		}
	case map[string]any:
		for key := range v {
			v[key] = convertNumbers(v[key])
		}
	}
	return value
}
