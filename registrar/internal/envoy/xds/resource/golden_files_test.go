package resource_test

import (
	"cmp"
	"path"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// refKey is the field of a reference that names the stored object.
const refKey = "$ref"

// goldenFiles holds the content of the golden files, by their paths without an extension. testdata/README.md
// describes the format.
type goldenFiles map[string]object

// buildGoldenFiles stores each repeated object once. The first shape that has an object provides the stored version.
func buildGoldenFiles(tb testing.TB, shapes []resourcetest.Shape) goldenFiles {
	tb.Helper()
	files := goldenFiles{}
	firstShape := map[string]string{} // by the key of a resource
	for _, s := range shapes {
		file := newObject()
		files[s.Name] = file
		for _, m := range s.Resources {
			r := parseObject(tb, canonicalJSON(tb, m))
			files.extractParts(r, "")
			key := string(m.ProtoReflect().Descriptor().Name()) + "/" + cmp.Or(r.text("name"), r.text("cluster_name"))
			if first, ok := firstShape[key]; ok {
				r = files.buildReference(first, key, r)
			} else {
				firstShape[key] = s.Name
			}
			file.add(key, r)
		}
	}
	return files
}

// extractParts replaces the parts within o by references, starting with the innermost. owner is the stat_prefix of the
// closest listener or network filter.
func (f goldenFiles) extractParts(o object, owner string) {
	owner = cmp.Or(o.text("stat_prefix"), owner)
	if o.get("access_log").exists() {
		bindVariables(o)
		f.extractLoggers(o, owner)
	}
	for field, child := range o.children() {
		f.extractParts(child, owner)
		if file, key := namePart(field, owner, child); file != "" {
			f.sharePart("parts/"+file, key, child)
		}
	}
}

// namePart returns the file and the key for the value of a field, or no file if the value stays in place. A key says
// what the part is for, so that it stays the same when the part changes.
func namePart(field, owner string, o object) (file, key string) {
	switch field {
	case "filter_chains":
		return "filter-chains", path.Join(owner, o.text("name"))
	case "filters":
		if o.get("typed_config", "access_log").exists() {
			return "proxies", o.text("typed_config", "stat_prefix")
		}
	case "transport_socket":
		if owner != "" {
			return "listener-tls", owner
		}
	case "route_config":
		return "route-tables", o.text("name")
	case "local_reply_config":
		return "local-replies", owner
	case "http_protocol_options", "http2_protocol_options":
		return "http-options", path.Join(cmp.Or(owner, "cluster"), field)
	}
	return "", ""
}

// extractLoggers stores a logger's filter separately from its configuration, because the source and the destination
// often write the same entries under different conditions.
func (f goldenFiles) extractLoggers(o object, owner string) {
	if o.get("filter_chains").exists() {
		owner += "_listener" // its proxy can have the same stat_prefix
	}
	for _, node := range o.get("access_log").Content {
		logger := object{node}
		key := path.Join(owner, nameLogger(logger), nameCondition(logger.get("filter")))
		if strings.HasPrefix(logger.text("typed_config", "stats_scope", "sharing_name"), "pod_unreached|") {
			key += "/unreached"
		}
		f.sharePart("parts/loggers", key, logger.get("typed_config"))
		if filter := logger.get("filter"); filter.exists() {
			f.sharePart("parts/log-filters", key, filter)
		}
	}
}

// nameLogger names a logger after what it writes.
func nameLogger(logger object) string {
	config := logger.get("typed_config")
	for field, statistic := range config.children() {
		if field == "counters" || field == "gauges" {
			return statistic.text("stat", "name")
		}
	}
	return cmp.Or(config.text("common_config", "log_name"), strings.TrimPrefix(logger.text("name"), "envoy.access_loggers."))
}

// nameCondition distinguishes the loggers of one owner that write the same statistic or log.
func nameCondition(filter object) string {
	for field, child := range filter.children() {
		switch {
		case field == "runtime_key" && child.Value == "portolan.silence":
			return "silent client"
		case field == "key" && child.Value == "enforced_effective_policy_id":
			return "request entry"
		}
		if name := nameCondition(child); name != "" {
			return name
		}
	}
	return ""
}

// sharePart replaces o by a reference. It stores o, unless the file has an equal part or another part with this key.
func (f goldenFiles) sharePart(file, key string, o object) {
	if !f[file].exists() {
		f[file] = newObject()
	}
	for storedKey, stored := range f[file].fields() {
		if reflect.DeepEqual(stored, o) {
			key = storedKey
		}
	}
	if !f[file].get(key).exists() {
		f[file].add(key, object{new(*o.Node)})
	}
	*o.Node = *f.buildReference(file, key, o).Node
}

// buildReference returns a reference to a stored object, with the fields in which o differs from it.
func (f goldenFiles) buildReference(file, key string, o object) object {
	ref := newObject()
	ref.add(refKey, newText(file+"/"+key))
	ref.Content = append(ref.Content, diffFields(f[file].get(key), o).Content...)
	return ref
}

// diffFields returns the JSON merge patch (RFC 7386) from base to variant, except that it replaces references as a
// whole. A library would merge them, and the nulls of nested patches would then be ambiguous.
func diffFields(base, variant object) object {
	mergeable := func(o object) bool { return o.exists() && o.Kind == yaml.MappingNode && !o.get(refKey).exists() }
	patch := newObject()
	for field, value := range variant.fields() {
		switch old := base.get(field); {
		case reflect.DeepEqual(old, value):
		case mergeable(old) && mergeable(value):
			patch.add(field, diffFields(old, value))
		default:
			patch.add(field, value)
		}
	}
	for field := range base.fields() {
		if !variant.get(field).exists() {
			patch.add(field, object{&yaml.Node{Kind: yaml.ScalarNode, Value: "null"}})
		}
	}
	return patch
}

// bindVariables moves the values that identify a pod from the loggers to their owner, so that all pods share the loggers.
func bindVariables(owner object) {
	bind := func(variable string, value object) {
		if !value.exists() {
			return
		}
		if !owner.get(variable).exists() {
			owner.add(variable, newText(value.Value))
		}
		if owner.text(variable) == value.Value {
			value.Value = variable
		}
	}
	var visit func(field string, o object)
	visit = func(field string, o object) {
		switch {
		case field == "stat" && strings.HasSuffix(o.text("name"), "_by_pod"):
			bind("$pod_call", object{o.get("tags").Content[0]}.get("value_format"))
			return
		case field == "tags" && o.text("name") == "call":
			bind("$call", o.get("value_format"))
		case field == "stats_scope" && !strings.HasPrefix(o.text("sharing_name"), "pod"):
			name := o.get("sharing_name")
			table, key, _ := strings.Cut(name.Value, "|")
			variable, value := "$namespace", newText(key)
			if strings.Contains(key, "/") {
				variable = "$service"
			}
			bind(variable, value)
			name.Value = table + "|" + value.Value
		case field == "json_format":
			bind("$source", o.get("source"))
			bind("$source_pod", o.get("source_pod"))
		}
		for field, child := range o.children() {
			visit(field, child)
		}
	}
	for _, logger := range owner.get("access_log").Content {
		visit("access_log", object{logger})
	}
}
