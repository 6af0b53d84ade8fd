//! Objects as text that cannot control a terminal. YAML has the layout of `kubectl get -o yaml`.

use std::time::Duration;

use serde_json::Value;
use similar::TextDiff;
pub(crate) use skiff_schema::yaml::encode as yaml;
pub use skiff_schema::yaml::printable;

/// Metadata that changes with every write.
pub(crate) const BOOKKEEPING: [&str; 2] = ["managedFields", "resourceVersion"];
/// After this time a diff is still correct, but no longer minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_DIFF_BYTES: usize = 4 << 20;

/// An object as kubectl names it: `deployment.apps/web`.
#[must_use]
pub fn qualified_name(group: &str, kind: &str, name: &str) -> String {
    let dot = if group.is_empty() { "" } else { "." };
    format!("{}{dot}{group}/{name}", kind.to_lowercase())
}

/// One line for each row, with the columns three spaces apart.
#[must_use]
pub fn table(mut rows: Vec<Vec<String>>) -> String {
    rows.iter_mut().flatten().for_each(|cell| *cell = printable(cell) + "  ");
    skiff_console::table::aligned(&rows)
}

/// Indented JSON, with a final newline.
#[must_use]
pub fn json(value: &Value) -> String {
    format!("{value:#}").lines().map(|line| printable(line) + "\n").collect()
}

/// A unified diff of two versions of an object, without managedFields and resourceVersion.
#[must_use]
pub fn diff(before: Option<&Value>, after: Option<&Value>) -> String {
    let [before, after] = [before, after].map(|side| {
        let Some(mut object) = side.cloned() else { return String::new() };
        drop_metadata(&mut object, &BOOKKEEPING);
        yaml(&object)
    });
    let lines = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(before.as_str(), after.as_str());
    let mut text = lines.unified_diff().to_string();
    if text.len() > MAX_DIFF_BYTES {
        text.truncate(text.floor_char_boundary(MAX_DIFF_BYTES));
        text.push_str("\n(truncated)\n");
    }
    text
}

pub(crate) fn drop_metadata(object: &mut Value, fields: &[&str]) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_has_the_layout_of_kubectl() {
        let value = json!({"b": [{"d": "1", "c": "x\ny\n"}, "no"], "a": {"e": {}}});
        assert_eq!(yaml(&value), "a:\n  e: {}\nb:\n- c: |\n    x\n    y\n  d: \"1\"\n- \"no\"\n");
    }

    proptest! {
        #[test]
        fn any_text_round_trips_without_control_characters(text in "[-an1:#\" \n\r\u{1b}\u{9b}\u{202e}é]{0,8}") {
            let value = json!({"items": [[text], {text.as_str(): text}]});
            let (as_yaml, as_json) = (yaml(&value), super::json(&value));
            prop_assert_eq!(&skiff_apimachinery::yaml::parse(&as_yaml).unwrap().0.into_value(), &value);
            prop_assert_eq!(&serde_json::from_str::<Value>(&as_json).unwrap(), &value);
            let has_control = [as_yaml, as_json].concat().contains(['\r', '\u{1b}', '\u{9b}', '\u{202e}']);
            prop_assert!(!has_control);
        }
    }
}
