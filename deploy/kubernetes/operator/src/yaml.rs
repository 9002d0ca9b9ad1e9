//! Writes JSON values as YAML that means the same in YAML 1.1 and 1.2.

use serde_json::Value;

/// A document, starting with `---`.
pub(crate) fn document(value: &Value) -> String {
    let mut out = "---".to_owned();
    write(&mut out, value, 0, false);
    out + "\n"
}

/// Appends a value after its key or, if it `is_item`, after its dash.
fn write(out: &mut String, value: &Value, indent: usize, is_item: bool) {
    let line = format!("\n{}", " ".repeat(indent));
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (nth, (key, value)) in fields.iter().enumerate() {
                out.extend([if is_item && nth == 0 { " " } else { &line }, &scalar(key), ":"]);
                write(out, value, indent + 2, false);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                out.extend([&line, "-"]);
                write(out, item, indent + 2, true);
            }
        }
        Value::String(text) => out.extend([" ", &scalar(text)]),
        other => out.extend([" ", &other.to_string()]),
    }
}

fn scalar(text: &str) -> String {
    const WORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_./".contains(&b))
        && !WORDS.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    #[test]
    fn text_that_could_be_read_as_anything_else_is_quoted() {
        let value = serde_json::json!({"on": [{"a": "2.0", "b": {}}, "No", "x: y\n", 1]});
        let expected = "---\n\"on\":\n  - a: \"2.0\"\n    b: {}\n  - \"No\"\n  - \"x: y\\n\"\n  - 1\n";
        assert_eq!(super::document(&value), expected);
    }
}
