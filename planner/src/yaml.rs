//! Parses YAML into a tree with source locations. Rejects features that make manifests surprising or
//! dangerous: anchors, aliases, merge keys, tags, duplicate keys, and excessive depth or size.

mod commas;
mod fixes;
pub(crate) mod script;

use conveyor_model::connector::Registry;
use saphyr_parser::{Event, Parser, ScalarStyle, Span};
use std::sync::Arc;

use crate::codes;
use crate::diagnostic::{At, Diagnostics, Document, Files, Path};
use crate::text::quoted;

/// Maximum document size in bytes.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// Maximum nesting depth of lists and mappings.
pub(crate) const MAX_DEPTH: usize = 64;

/// A YAML value with its location.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) at: At,
    pub(crate) value: Value,
}

/// A YAML value. Scalars keep their text, because SQL and type names may look like numbers.
#[derive(Debug, Clone)]
pub(crate) enum Value {
    Null,
    Bool(bool, String),
    Int(i64, String),
    Float(f64, String),
    Text(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) key: String,
    /// The key's location.
    pub(crate) at: At,
    pub(crate) node: Node,
}

impl Node {
    /// Settings that the planner has made of the text at one place. Null entries are left out.
    pub(crate) fn of(json: &serde_json::Value, at: &At) -> Self {
        use serde_json::Value as Json;
        let entry = |(key, value): (&String, &Json)| {
            (!value.is_null()).then(|| Entry { key: key.clone(), at: at.clone(), node: Self::of(value, at) })
        };
        let value = match json {
            Json::String(text) => Value::Text(text.clone()),
            Json::Array(items) => Value::List(items.iter().map(|item| Self::of(item, at)).collect()),
            Json::Object(entries) => Value::Map(entries.iter().filter_map(entry).collect()),
            scalar => plain(&scalar.to_string()),
        };
        Self { at: at.clone(), value }
    }

    /// The value of a key, if this is a mapping that has it and the value is not null.
    pub(crate) fn get(&self, key: &str) -> Option<&Node> {
        self.entries()
            .iter()
            .find(|e| e.key == key)
            .map(|e| &e.node)
            .filter(|n| !matches!(n.value, Value::Null))
    }

    /// The entries of a mapping; empty for anything else.
    pub(crate) fn entries(&self) -> &[Entry] {
        match &self.value {
            Value::Map(entries) => entries,
            _ => &[],
        }
    }

    /// The entries of a mapping, or of each mapping of a list.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = &Entry> {
        self.entries().iter().chain(self.items().iter().flat_map(Node::entries))
    }

    /// The elements of a list; empty for anything else.
    pub(crate) fn items(&self) -> &[Node] {
        match &self.value {
            Value::List(items) => items,
            _ => &[],
        }
    }

    /// The string, unless YAML reads the scalar as a number or boolean.
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Any scalar as it was written.
    pub(crate) fn scalar(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) | Value::Bool(_, text) | Value::Int(_, text) | Value::Float(_, text) => {
                Some(text)
            }
            _ => None,
        }
    }

    /// What it is, for messages.
    pub(crate) fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "nothing",
            Value::Bool(..) => "a boolean",
            Value::Int(..) => "an integer",
            Value::Float(..) => "a number",
            Value::Text(_) => "text",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }
}

/// An unfinished list or mapping.
struct Frame {
    at: At,
    open: Open,
}

enum Open {
    List(Vec<Node>),
    Map { entries: Vec<Entry>, key: Option<(String, At)>, keys: std::collections::HashSet<String> },
}

struct Builder<'a> {
    file: usize,
    lines: Vec<&'a str>,
    diags: &'a mut Diagnostics,
    stack: Vec<Frame>,
    roots: Vec<Node>,
}

/// All documents of a text. What cannot be read is reported; documents before it are returned.
pub(crate) fn parse(file: usize, text: &str, diags: &mut Diagnostics) -> Vec<Node> {
    let start = At { file, line: 1, column: 1, length: 1, path: Path::default() };
    if text.len() > MAX_BYTES {
        let message = format!("the document has {} bytes; the limit is {MAX_BYTES}", text.len());
        diags.error_help(
            codes::DOCUMENT_TOO_LARGE,
            &start,
            message,
            "split it into several files".to_owned(),
        );
        return Vec::new();
    }
    let mut builder =
        Builder { file, lines: text.lines().collect(), diags, stack: Vec::new(), roots: Vec::new() };
    let mut parser = Parser::new_from_str(text);
    while let Some(event) = parser.next_event() {
        match event {
            Ok((event, span)) => {
                if !builder.event(event, span) {
                    break;
                }
            }
            Err(error) => {
                let marker = error.marker();
                let at = At { line: marker.line(), column: marker.col() + 1, ..start };
                // The scanner has its own limit on input that has not yet become an event.
                let (code, what) = match error.info() {
                    info if info.contains("recursion limit") => {
                        (codes::YAML_TOO_DEEP, "nested too deeply to be read")
                    }
                    _ => (codes::YAML_SYNTAX, "this is not valid YAML"),
                };
                let line = builder.lines.get(at.line.saturating_sub(1)).copied().unwrap_or_default();
                let mended = fixes::suggest_fix(text, at.line).filter(|_| code == codes::YAML_SYNTAX);
                match mended {
                    None if line.contains("${params.") => {
                        let help = "inside `{…}` or `[…]`, a value with a parameter needs quotes".to_owned();
                        builder.diags.error_help(code, &at, format!("{what}: {}", error.info()), help);
                    }
                    _ if commas::may_end_a_value(line) => {
                        let message = format!("{what}: {}", error.info());
                        builder.diags.error_help(code, &at, message, commas::HELP.to_owned());
                    }
                    Some(fixes::Fix { line, why, text }) => {
                        let column =
                            builder.lines[line - 1].chars().take_while(|c| c.is_whitespace()).count() + 1;
                        let at = At { line, column, length: usize::MAX, ..at };
                        builder.diags.error_help(
                            code,
                            &at,
                            format!("{what}: {why}"),
                            format!("write `{}`", shown(&text)),
                        );
                    }
                    None => builder.diags.error(code, &at, format!("{what}: {}", error.info())),
                }
                break;
            }
        }
    }
    builder.roots
}

impl Builder<'_> {
    /// Takes one event; false to stop reading this text.
    fn event(&mut self, event: Event<'_>, span: Span) -> bool {
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                self.refuse_extras(anchor, tag.is_some(), span);
                self.scalar(&text, style, span);
            }
            Event::SequenceStart(anchor, tag) => {
                self.refuse_extras(anchor, tag.is_some(), span);
                return self.open(Open::List(Vec::new()), span);
            }
            Event::MappingStart(anchor, tag) => {
                self.refuse_extras(anchor, tag.is_some(), span);
                return self
                    .open(Open::Map { entries: Vec::new(), key: None, keys: Default::default() }, span);
            }
            Event::SequenceEnd | Event::MappingEnd => self.close(),
            Event::Alias(_) => {
                let at = self.place(span);
                let help = "write the value out; aliases are not expanded".to_owned();
                self.diags.error_help(codes::YAML_ALIAS, &at, "aliases are not allowed in manifests", help);
                self.value(Node { at, value: Value::Null });
            }
            _ => {}
        }
        true
    }

    fn refuse_extras(&mut self, anchor: usize, tag: bool, span: Span) {
        let at = self.place(span);
        if anchor != 0 {
            let help = "remove the `&name`; every value is written where it is used".to_owned();
            self.diags.error_help(codes::YAML_ANCHOR, &at, "anchors are not allowed in manifests", help);
        }
        if tag {
            let help = "remove the `!tag`; use quotes to make a number text, and NOT to negate a condition"
                .to_owned();
            self.diags.error_help(codes::YAML_TAG, &at, "tags are not allowed in manifests", help);
        }
    }

    /// The location of the next value.
    fn place(&self, span: Span) -> At {
        let path = match self.stack.last() {
            None => Path::default(),
            Some(Frame { at, open: Open::List(items) }) => at.path.index(items.len()),
            Some(Frame { at, open: Open::Map { key: Some((key, _)), .. } }) => at.path.key(key),
            Some(Frame { at, .. }) => at.path.clone(),
        };
        let (start, end) = (span.start, span.end);
        let length =
            if start.line() == end.line() { end.col().saturating_sub(start.col()) } else { usize::MAX };
        At { file: self.file, line: start.line(), column: start.col() + 1, length: length.max(1), path }
    }

    fn scalar(&mut self, text: &str, style: ScalarStyle, span: Span) {
        let at = self.place(span);
        if let Some(Frame { at: map, open: Open::Map { key: key @ None, .. } }) = self.stack.last_mut() {
            let mut at = At { path: map.path.key(text), ..at };
            let mut name = text;
            if style == ScalarStyle::Plain
                && text.starts_with('-')
                && text[1..].starts_with(char::is_alphabetic)
            {
                let help = format!("write `- {}`", shown(&text[1..]));
                self.diags.error_help(
                    codes::YAML_DASH,
                    &at,
                    "a space is missing after the dash that begins an element",
                    help,
                );
                (name, at.path) = (&text[1..], map.path.key(&text[1..]));
            }
            if text == "<<" && style == ScalarStyle::Plain {
                let help = "write the keys out".to_owned();
                self.diags.error_help(
                    codes::YAML_MERGE_KEY,
                    &at,
                    "merge keys are not allowed in manifests",
                    help,
                );
            }
            *key = Some((name.to_owned(), at));
            return;
        }
        let value = match style {
            ScalarStyle::Plain => self.uncut(text, &at).unwrap_or_else(|| plain(text)),
            _ => Value::Text(text.to_owned()),
        };
        self.value(Node { at, value });
    }

    /// Recovers a value that was truncated by a `#` inside its quotes.
    fn uncut(&mut self, text: &str, at: &At) -> Option<Value> {
        if !text.contains('\'') {
            return None;
        }
        let line = self.lines.get(at.line.checked_sub(1)?)?;
        let (begin, _) = line.char_indices().nth(at.column.checked_sub(1)?)?;
        let whole = fixes::cut_by_comment(&line[begin..], text)?;
        let message = format!("` #` begins a comment, so the value ends with `{}`", shown(text));
        let help = format!("write `{}{}`", shown(line[..begin].trim_start()), shown(&quoted(whole)));
        self.diags.error_help(codes::YAML_COMMENT, at, message, help);
        Some(Value::Text(whole.to_owned()))
    }

    fn open(&mut self, open: Open, span: Span) -> bool {
        let mut at = self.place(span);
        at.length = 1;
        if self.stack.len() >= MAX_DEPTH {
            let message = format!("lists and mappings are nested more than {MAX_DEPTH} deep");
            self.diags.error(codes::YAML_TOO_DEEP, &at, message);
            return false;
        }
        if let Some(Frame { open: Open::Map { key: None, .. }, .. }) = self.stack.last() {
            // Complex keys are hard to distinguish from ordinary ones, and no manifest needs them.
            self.diags.error(codes::YAML_KEY, &at, "a key must be text, not a list or a mapping");
            return false;
        }
        self.stack.push(Frame { at, open });
        true
    }

    fn close(&mut self) {
        let Some(frame) = self.stack.pop() else { return };
        let value = match frame.open {
            Open::List(items) => Value::List(commas::in_list(items, self.diags)),
            Open::Map { entries, .. } => Value::Map(commas::in_map(entries, self.diags)),
        };
        self.value(Node { at: frame.at, value });
    }

    /// Puts a finished value where it belongs.
    fn value(&mut self, node: Node) {
        match self.stack.last_mut().map(|f| &mut f.open) {
            None => self.roots.push(node),
            Some(Open::List(items)) => items.push(node),
            Some(Open::Map { entries, key, keys }) => match key.take() {
                None => self.diags.error(codes::YAML_KEY, &node.at, "a key must be text"),
                Some((key, at)) if keys.contains(&key) => {
                    let message = format!("`{}` is given twice", shown(&key));
                    let starts_object = ["apiVersion", "kind"].contains(&at.path.to_string().as_str())
                        && keys.contains("spec");
                    let help = if starts_object {
                        "if another object begins here, put a line `---` before it"
                    } else {
                        "keep one of them"
                    };
                    self.diags.error_help(codes::DUPLICATE_KEY, &at, message, help.to_owned());
                    // The rest is read as that object, so that this is the only error.
                    if starts_object {
                        let earlier = std::mem::replace(entries, vec![Entry { key: key.clone(), at, node }]);
                        *keys = [key].into();
                        self.roots.push(Node {
                            at: At { path: Path::default(), ..earlier[0].at.clone() },
                            value: Value::Map(earlier),
                        });
                    }
                }
                Some((key, at)) => {
                    keys.insert(key.clone());
                    entries.push(Entry { key, at, node });
                }
            },
        }
    }
}

/// A key or value short enough for a message.
pub(crate) fn shown(text: &str) -> String {
    const SHOWN: usize = 80;
    if text.chars().count() <= SHOWN {
        return text.to_owned();
    }
    let start: String = text.chars().take(SHOWN).collect();
    format!("{start}…")
}

/// A plain scalar in the core schema of YAML 1.2.
pub(crate) fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Value::Null,
        "true" | "True" | "TRUE" => return Value::Bool(true, text.to_owned()),
        "false" | "False" | "FALSE" => return Value::Bool(false, text.to_owned()),
        ".inf" | ".Inf" | ".INF" | "+.inf" => return Value::Float(f64::INFINITY, text.to_owned()),
        "-.inf" | "-.Inf" | "-.INF" => return Value::Float(f64::NEG_INFINITY, text.to_owned()),
        ".nan" | ".NaN" | ".NAN" => return Value::Float(f64::NAN, text.to_owned()),
        _ => {}
    }
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
        return match text.parse::<i64>() {
            Ok(value) => Value::Int(value, text.to_owned()),
            Err(_) => text.parse().map_or(Value::Text(text.to_owned()), |v| Value::Float(v, text.to_owned())),
        };
    }
    for (prefix, radix) in [("0x", 16), ("0o", 8)] {
        let body = text.strip_prefix(prefix).filter(|b| b.bytes().all(|b| b.is_ascii_alphanumeric()));
        if let Some(value) = body.and_then(|b| i64::from_str_radix(b, radix).ok()) {
            return Value::Int(value, text.to_owned());
        }
    }
    let numeric = digits.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        && digits.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'+' | b'-'));
    match text.parse::<f64>() {
        Ok(value) if numeric => Value::Float(value, text.to_owned()),
        _ => Value::Text(text.to_owned()),
    }
}

/// The YAML documents of all files, and their syntax errors. Only scripts need the registry.
pub(crate) fn read_roots(documents: &[Document], registry: &Registry) -> (Vec<Node>, Diagnostics) {
    // Windows editors add a byte order mark.
    let bare = |d: &Document| Document {
        name: d.name.clone(),
        text: d.text.strip_prefix('\u{feff}').unwrap_or(&d.text).to_owned(),
    };
    let mut documents: Vec<_> = documents.iter().map(bare).collect();
    // The SQL parser ends a comment only at a line feed.
    documents
        .iter_mut()
        .filter(|one| one.is_script())
        .for_each(|one| one.text = one.text.replace("\r\n", "\n").replace('\r', "\n"));
    let files = Files(Arc::new(documents.clone()));
    let (mut roots, mut diags) = (Vec::new(), Diagnostics::new(files));
    for (file, document) in documents.iter().enumerate() {
        match document.is_script() && document.text.len() <= MAX_BYTES {
            true => {
                roots.extend(script::job(file, 1, 1, &document.name, &document.text, registry, &mut diags))
            }
            false => roots.extend(
                parse(file, &document.text, &mut diags)
                    .into_iter()
                    .filter_map(|root| script::unwrapped(root, registry, &mut diags)),
            ),
        }
    }
    (roots, diags)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The YAML specification forbids these, and stricter parsers refuse them.
    #[test]
    fn lenient_yaml_of_earlier_releases_is_read() {
        for (text, wanted) in [
            ("{delimiter: |, header: true}", "|"),
            ("delimiter: \"\u{1}\"", "\u{1}"),
            ("delimiter: ; # \u{e2}\u{80}\u{93}", ";"),
        ] {
            let mut diags = Diagnostics::new(Files(Arc::default()));
            let roots = parse(0, text, &mut diags);
            let read = roots.first().and_then(|root| root.get("delimiter")?.text());
            assert_eq!((read, diags.errors()), (Some(wanted), 0), "{text}");
        }
    }
}
