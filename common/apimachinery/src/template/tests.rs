use serde_json::json;

use super::*;

fn data() -> Value {
    json!({"A": {"Path": "/a\"b", "Empty": ""}, "On": true, "List": ["x", "y"], "Map": {"z": {"N": 1}, "a": {"N": 2}}})
}

#[test]
fn actions_render_as_in_go() {
    for (source, expected) in [
        ("a \n{{- /* {{ end }} */ -}}\n b", "ab"),
        (r#"{{ deschemify .A.Path | printf "%s=%q" `p` }}"#, r#"p="/a\"b""#),
        (r#"{{ if not .On }}1{{ else if or (eq .A.Empty "x" "") .On }}2{{ else }}3{{ end }}"#, "2"),
        ("{{ with .A.Empty }}1{{ else with .List }}{{ len . }}{{ $.On }}{{ end }}", "2true"),
        ("{{range $i, $j := .List}}{{if $i}}, {{end}}{{.}}{{$j}}{{end}}", "xx, yy"),
        ("{{ range $k, $v := .Map }}{{ $k }}{{ $v.N }}{{ end }}", "a2z1"),
        (
            r#"{{ $n := 0 }}{{ range $v := .List }}{{ $n = $v }}{{ end }}{{ $n }}{{ (index .Map "z").N }}"#,
            "y1",
        ),
        (r#"{{ define "t" }}<{{ . }}>{{ end }}{{ template "t" "}}" }}"#, "<}}>"),
        (r#"{{ eq (index .Map "absent") "" }}"#, "true"),
        ("{{ if .Map.absent }}1{{ end }}{{ toJson .List }}", r#"["x","y"]"#),
    ] {
        assert_eq!(render(source, &data()).unwrap(), expected, "{source}");
    }
}

#[test]
fn an_error_names_its_line_and_cause() {
    for (source, expected) in [
        ("\n{{ .A.Missing }}", r#"line 2: field "Missing" is not defined"#),
        ("{{ upper .On }}", r#"function "upper" is not defined"#),
        ("{{ if .On }}{{ $a := 1 }}{{ end }}{{ $a }}", r#"variable "$a" is not defined"#),
        ("{{ if .On }}\n\n", "line 3: missing {{end}}"),
        ("{{ end }}", "unbalanced"),
        ("{{ .On }", "unclosed action"),
        (r#"{{ printf "%q" }}"#, "wrong arguments for printf"),
        (r#"{{ define "t" }}{{ template "t" }}{{ end }}{{ template "t" }}"#, "exceeds 32 levels"),
        (&format!("{{{{ {}", "(".repeat(10_000)), "exceeds 32 levels"),
    ] {
        let error = render(source, &data()).unwrap_err().to_string();
        assert!(error.contains(expected), "{source}: {error}");
    }
}
