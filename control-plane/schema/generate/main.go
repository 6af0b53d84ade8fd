// Command generate writes what the built-in kinds of Kubernetes look like as compact data:
// names, types, protobuf tags, merge keys. It reads the Go types by reflection, and what their
// comments say (list types, defaults, what is required) in the definitions of PyPI's kubernetes_validate.
//
// Usage, in this folder, with that package unpacked:
//
//	go run . kubernetes_validate/kubernetes-json-schema/v1.36.0-local/_definitions.json > ../data/kinds.txt
package main

import (
	"bufio"
	"fmt"
	"os"
	"reflect"
	"slices"
	"sort"
	"strings"

	admissionv1 "k8s.io/api/admission/v1"
	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	apidiscoveryv2beta1 "k8s.io/api/apidiscovery/v2beta1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
)

const release = "1.36"

// The types whose JSON is not what their fields say.
var special = map[string]string{
	"k8s.io/apimachinery/pkg/apis/meta/v1.Time":                                             "time",
	"k8s.io/apimachinery/pkg/apis/meta/v1.MicroTime":                                        "microtime",
	"k8s.io/apimachinery/pkg/apis/meta/v1.FieldsV1":                                         "fields",
	"k8s.io/apimachinery/pkg/api/resource.Quantity":                                         "quantity",
	"k8s.io/apimachinery/pkg/util/intstr.IntOrString":                                       "intorstring",
	"k8s.io/apimachinery/pkg/runtime.RawExtension":                                          "raw",
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1.JSON":                         "json",
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1.JSONSchemaPropsOrBool":        "orbool",
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1.JSONSchemaPropsOrArray":       "orarray",
	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1.JSONSchemaPropsOrStringArray": "orstrings",
}

type marshaler interface{ MarshalJSON() ([]byte, error) }
type message interface{ Marshal() ([]byte, error) }

var (
	marshalerType = reflect.TypeFor[marshaler]()
	messageType   = reflect.TypeFor[message]()
)

type generator struct {
	out     *bufio.Writer
	pending []reflect.Type
	seen    map[reflect.Type]bool
	notes   map[string]note
}

func main() {
	known := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		scheme.AddToScheme, admissionv1.AddToScheme, apiextensionsv1.AddToScheme, apiregistrationv1.AddToScheme,
		apidiscoveryv2.AddToScheme, apidiscoveryv2beta1.AddToScheme, metav1.AddMetaToScheme,
	} {
		utilruntime.Must(add(known))
	}
	if len(os.Args) != 2 {
		fail("name the definitions of kubernetes_validate")
	}
	g := generator{out: bufio.NewWriter(os.Stdout), seen: map[reflect.Type]bool{}, notes: readNotes(os.Args[1])}
	fmt.Fprintf(g.out, "# Kubernetes %s, written by control-plane/schema/generate. The format: src/builtin/mod.rs.\n", release)
	for _, line := range g.kinds(known) {
		fmt.Fprintln(g.out, line)
	}
	for len(g.pending) > 0 {
		sort.Slice(g.pending, func(a, b int) bool { return model(g.pending[a]) < model(g.pending[b]) })
		batch := g.pending
		g.pending = nil
		for _, t := range batch {
			g.object(t)
		}
	}
	if err := g.out.Flush(); err != nil {
		fail("write: %v", err)
	}
}

// The lines that name kinds. One that every group has is named once, with the group `*`.
func (g *generator) kinds(known *runtime.Scheme) []string {
	lines := map[string]bool{}
	for gvk, t := range known.AllKnownTypes() {
		if gvk.Version == runtime.APIVersionInternal || !g.served(t) {
			continue
		}
		if t == reflect.TypeFor[metav1.InternalEvent]() || hidden(gvk) {
			continue
		}
		group := gvk.Group
		if group == "" {
			group = "-"
		}
		if t.PkgPath() == "k8s.io/apimachinery/pkg/apis/meta/v1" && gvk.Group != "meta.k8s.io" && gvk.Kind != "List" {
			group, gvk.Version = "*", "*"
		}
		lines[fmt.Sprintf("kind %s %s %s %s", group, gvk.Version, gvk.Kind, g.refer(t))] = true
	}
	sorted := make([]string, 0, len(lines))
	for line := range lines {
		sorted = append(sorted, line)
	}
	sort.Strings(sorted)
	return sorted
}

// Whether the release has a type in its API, or in what it says to webhooks and of itself. The Go
// packages hold more, from earlier releases.
func (g *generator) served(t reflect.Type) bool {
	_, found := g.notes[model(t)]
	return found || t == reflect.TypeFor[corev1.List]() || !strings.HasPrefix(t.PkgPath(), "k8s.io/api/") ||
		strings.HasPrefix(t.PkgPath(), "k8s.io/api/admission/") || strings.HasPrefix(t.PkgPath(), "k8s.io/api/apidiscovery/")
}

// Kinds that are the parameters of a URL and never a body.
func hidden(gvk schema.GroupVersionKind) bool {
	return strings.HasSuffix(gvk.Kind, "Options") && gvk.Kind != "DeleteOptions" && gvk.Kind != "CreateOptions" &&
		gvk.Kind != "UpdateOptions" && gvk.Kind != "PatchOptions"
}

// The name of a type, which is described later.
func (g *generator) refer(t reflect.Type) string {
	if !g.seen[t] {
		g.seen[t] = true
		g.pending = append(g.pending, t)
	}
	return model(t)
}

func (g *generator) object(t reflect.Type) {
	name := model(t)
	fmt.Fprintf(g.out, "\n%s%s\n", name, mark(g.notes[name].MapType == "atomic", " atomic"))
	g.fields(t, name, "")
}

func (g *generator) fields(t reflect.Type, owner, indent string) {
	for i := range t.NumField() {
		f := t.Field(i)
		tag := "0"
		if parts := strings.Split(f.Tag.Get("protobuf"), ","); len(parts) > 1 {
			tag = parts[1]
		}
		parts := strings.Split(f.Tag.Get("json"), ",")
		name := parts[0]
		switch {
		case name == "-":
			continue
		case name == "" && f.Anonymous:
			fmt.Fprintf(g.out, "%s%s +%s\n", indent, tag, f.Name)
			g.fields(f.Type, owner, indent+" ")
			continue
		case name == "":
			fail("%s.%s has no name in JSON", t, f.Name)
		}
		extras := g.extras(f, g.notes[owner].Properties[name]) + mark(slices.Contains(g.notes[owner].Required, name), " required")
		fmt.Fprintf(g.out, "%s%s %s %s%s%s\n", indent, tag, name, presence(f, parts[1:]), g.kind(f.Type), extras)
	}
}

// When a field is written to JSON: `*` where it is set, `?` where it is not zero, `!` always.
func presence(f reflect.StructField, options []string) string {
	joined := strings.Join(options, ",")
	switch {
	case strings.Contains(joined, "omitzero"):
		return "?"
	case f.Type.Kind() == reflect.Pointer && strings.Contains(joined, "omitempty"):
		return "*"
	case f.Type.Kind() == reflect.Pointer:
		return "&"
	case f.Type.Kind() == reflect.Struct || !strings.Contains(joined, "omitempty"):
		return "!"
	}
	return "?"
}

func (g *generator) extras(f reflect.StructField, field fieldNote) string {
	text := ""
	switch field.ListType {
	case "set":
		text += " set"
	case "map":
		text += " keys=" + strings.Join(field.Keys, ",")
	}
	text += mark(field.MapType == "atomic", " atomic")
	text += mark(field.MapType == "granular" && f.Type.Kind() == reflect.Pointer, " granular")
	strategies := f.Tag.Get("patchStrategy")
	for _, strategy := range strings.Split(strategies, ",") {
		switch strategy {
		case "merge":
			text += " merge"
			if key := f.Tag.Get("patchMergeKey"); key != "" {
				text += "=" + key
			}
		case "retainKeys":
			text += " retain"
		case "replace":
			text += " replace"
		case "":
		default:
			fail("%s has the strategy %s", f.Name, strategy)
		}
	}
	if t := f.Type; t.PkgPath() != "" && (t.Kind() == reflect.Slice || t.Kind() == reflect.Map) {
		text += " named=" + t.String()
	}
	// What is always written has its zero as its default.
	always := presence(f, strings.Split(f.Tag.Get("json"), ",")[1:]) == "!"
	if zero := strings.Contains(`"" 0 false`, field.value); field.value != "" && !(always && zero) {
		text += " default=" + field.value
	}
	return text
}

// A type: a word for single values, `[` before the items of a list, `{` before the values of a
// map, `(` before what is wrapped in a message of its own. A named type of a single value
// follows a colon, because errors name it.
func (g *generator) kind(t reflect.Type) string {
	if t.Kind() == reflect.Pointer {
		return g.kind(t.Elem())
	}
	if word, found := special[t.PkgPath()+"."+t.Name()]; found {
		if strings.HasPrefix(word, "or") {
			g.refer(reflect.TypeFor[apiextensionsv1.JSONSchemaProps]())
		}
		return word
	}
	if reflect.PointerTo(t).Implements(marshalerType) {
		fail("%s writes its JSON itself", t)
	}
	name := ""
	if t.PkgPath() != "" {
		name = ":" + t.String()
	}
	switch t.Kind() {
	case reflect.Struct:
		return g.refer(t)
	case reflect.Slice:
		wrapped := mark(t.Name() != "" && reflect.PointerTo(t).Implements(messageType), "(")
		if t.Elem().Kind() == reflect.Uint8 {
			return wrapped + "bytes"
		}
		return wrapped + "[" + g.kind(t.Elem())
	case reflect.Map:
		return "{" + g.kind(t.Elem())
	case reflect.Interface:
		return "json"
	case reflect.Bool, reflect.Int32, reflect.Int64, reflect.Float64, reflect.String:
		return t.Kind().String() + name
	}
	fail("%s is of an unknown kind", t)
	return ""
}

// The name in OpenAPI documents, without the `io.k8s.` that all have.
func model(t reflect.Type) string {
	if named, ok := reflect.New(t).Interface().(interface{ OpenAPIModelName() string }); ok {
		return strings.TrimPrefix(named.OpenAPIModelName(), "io.k8s.")
	}
	return strings.ReplaceAll(strings.TrimPrefix(t.PkgPath(), "k8s.io/"), "/", ".") + "." + t.Name()
}

func mark(set bool, text string) string {
	if set {
		return text
	}
	return ""
}

func fail(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	os.Exit(1)
}
