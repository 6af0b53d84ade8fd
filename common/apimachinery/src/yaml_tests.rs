use serde_json::{Value, json};

use super::*;

fn read(text: &str) -> Value {
    parse(text).unwrap().0.into_value()
}

#[test]
fn what_go_reads_beyond_the_specification_is_read() {
    let cases = [
        ("a: [\n  x\n]\n", json!({"a": ["x"]})),
        ("s:\n  a: {\nb: 1\n}\n", json!({"s": {"a": {"b": 1}}})),
        ("a: \"x\ny\"\n", json!({"a": "x y"})),
        ("a:\tb\t# c\n", json!({"a": "b"})),
        ("{\n\t\"a\": [\n\t\t1\n\t]\n}", json!({"a": [1]})),
        ("\u{feff}a: yes\r\nb: |\r\n  x\r\n", json!({"a": true, "b": "x\n"})),
        ("a: |\n  x", json!({"a": "x"})),
        (
            "a: [Off, 'no', 0644, 1_000, !!str 1, ~]\nb:",
            json!({"a": [false, "no", 420, 1000, "1", null], "b": null}),
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(read(text), expected, "{text:?}");
    }
}

#[test]
fn concatenated_files_may_each_have_a_byte_order_mark() {
    let documents = parse_all("\u{feff}a: 1\n---\n\u{feff}b: 2\n").unwrap();
    let values: Vec<Value> = documents.into_iter().map(|(node, _)| node.into_value()).collect();
    assert_eq!(values, [json!({"a": 1}), json!({"b": 2})]);
}

#[test]
fn errors_name_their_line() {
    assert_eq!(parse("a: 1\nb:\n\tc: 2\n").unwrap_err().line(), 3);
    assert_eq!(parse_all("a: 1\n---\nb: *c\n").unwrap_err().line(), 3);
}
