//! Extracts all error codes, messages and hints from the source, so that the reference stays complete.
//!
//! Functions that take a `code` are found by their signatures; a call with a literal there defines an error.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;

use crate::source_text::{code_only, strings_only, without_tests};
use crate::workspace::{files, root, short};

/// Folders with code that never runs for users.
const APART: [&str; 4] = ["tests", "benches", "examples", "connectors/sdk/src/conformance"];

/// Which arguments are the code, the message and the hint, and the kind that the function creates.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Places {
    kind: Kind,
    code: usize,
    message: Option<usize>,
    help: Option<usize>,
}

/// The kind of failure: `BadInput` and so on, `Row` for a row error, `Request` for a REST API response.
pub type Kind = String;

/// The messages under each code, with their kind and hint.
pub type Codes = BTreeMap<String, BTreeSet<Said>>;

/// One use of a code.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Said {
    /// The message, with `…` for interpolated values. Empty if it comes from elsewhere.
    pub message: String,
    /// The suggested fix, if known.
    pub help: String,
    /// What kind of failure it is.
    pub kind: Kind,
}

struct Source {
    /// The source without comments, tests and the content of literals.
    code: String,
    /// Only the literals, at the same offsets.
    strings: String,
}

impl Source {
    fn new(text: &str) -> Self {
        Self { code: without_tests(&code_only(text)), strings: strings_only(text) }
    }

    /// The arguments between the parenthesis at `open` and its end, and that end.
    fn arguments(&self, open: usize) -> (Vec<Range<usize>>, usize) {
        let (mut depth, mut from, mut all) = (0, open + 1, Vec::new());
        for (at, byte) in self.code.bytes().enumerate().skip(open) {
            match byte {
                b'(' | b'[' | b'{' => depth += 1,
                b')' | b']' | b'}' => depth -= 1,
                b',' if depth == 1 => {
                    all.push(from..at);
                    from = at + 1;
                }
                _ => {}
            }
            if depth == 0 {
                all.push(from..at);
                all.retain(|a| {
                    !self.code[a.clone()].trim().is_empty() || !self.strings[a.clone()].trim().is_empty()
                });
                return (all, at);
            }
        }
        (Vec::new(), self.code.len())
    }

    /// The code whose constant an argument consists of.
    fn code_of(&self, argument: &Range<usize>) -> Option<String> {
        let name = self.code[argument.clone()].trim().strip_prefix("codes::")?;
        Some(name.to_lowercase().replace('_', "-"))
    }

    /// The first message in a range or, for a lone variable, its last assigned value.
    fn sentence(&self, range: Range<usize>) -> String {
        let name =
            self.code[range.clone()].trim().trim_end_matches(".to_owned()").trim_end_matches(".into()");
        let found = self.literals(range.clone()).into_iter().find(|text| text.contains(' '));
        if found.is_some() || name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        {
            return found.unwrap_or_default();
        }
        let given = [format!("let {name} = "), format!("let {name}: "), format!("let mut {name} = ")];
        let before = &self.code[..range.start];
        let Some(from) = given.iter().filter_map(|given| before.rfind(given.as_str())).max() else {
            return String::new();
        };
        let function = before.rfind("\n    fn ").into_iter().chain(before.rfind("\nfn ")).max().unwrap_or(0);
        let end = before[from..].find(";\n").map_or(range.start, |end| from + end);
        let all = if from < function { Vec::new() } else { self.literals(from..end) };
        all.into_iter().find(|text| text.contains(' ')).unwrap_or_default()
    }

    /// The texts of string literals as printed, with `…` for interpolated values.
    fn literals(&self, range: Range<usize>) -> Vec<String> {
        let (mut all, mut at) = (Vec::new(), range.start);
        while let Some(start) = self.strings[at..range.end].find('"').map(|quote| at + quote) {
            let before = self.code[..start].trim_end();
            let filled = before.ends_with("format!(");
            let raw = self.strings[..start].trim_end_matches('#').ends_with('r');
            let (text, end) = literal(&self.strings[start + 1..range.end], raw, filled);
            all.push(text);
            at = start + 1 + end;
        }
        all
    }

    /// The text of `.help(…)` after a call that ends at `at`.
    fn help(&self, mut at: usize) -> String {
        loop {
            let rest = &self.code[at + 1..];
            let next = rest.trim_start();
            let Some(method) = next.strip_prefix('.') else { return String::new() };
            let name: String = method.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
            let open = at + 1 + (rest.len() - next.len()) + 1 + name.len();
            if self.code.as_bytes().get(open) != Some(&b'(') {
                return String::new();
            }
            let (arguments, end) = self.arguments(open);
            if name == "help" {
                return arguments.first().map(|a| self.sentence(a.clone())).unwrap_or_default();
            }
            at = end;
        }
    }
}

/// Decodes a literal after its opening quote, and returns where it ends.
fn literal(rest: &str, raw: bool, filled: bool) -> (String, usize) {
    let mut text = String::new();
    let mut chars = rest.char_indices().peekable();
    while let Some((place, c)) = chars.next() {
        match c {
            '"' => return (text, place + 1),
            '\\' if !raw => match chars.next() {
                Some((_, '\n')) => while chars.next_if(|(_, c)| c.is_whitespace()).is_some() {},
                Some((_, 'n' | 't')) => text.push(' '),
                Some((_, other)) => text.push(other),
                None => {}
            },
            '{' | '}' if filled && chars.next_if(|(_, next)| *next == c).is_some() => text.push(c),
            '{' if filled => {
                while chars.next().is_some_and(|(_, c)| c != '}') {}
                text.push('…');
            }
            _ => text.push(c),
        }
    }
    (text, rest.len())
}

/// The first kind that a piece of code names.
fn kind(code: &str) -> Option<Kind> {
    let at =
        ["Kind::", "bad_input", "runtime(", "RowError", "ExprError", "Problem", "StatusCode", "Severity"];
    let (at, found) = at.iter().filter_map(|word| Some((code.find(word)?, *word))).min()?;
    Some(match found {
        "Kind::" => code[at + 6..].chars().take_while(|c| c.is_alphanumeric()).collect(),
        "runtime(" => "Runtime".to_owned(),
        "RowError" => "Row".to_owned(),
        "Problem" | "StatusCode" => "Request".to_owned(),
        _ => "BadInput".to_owned(),
    })
}

/// Name of what is called at a parenthesis, with the type before it: `Error::new`.
fn callee(code: &str, open: usize) -> &str {
    let start =
        code[..open].rfind(|c: char| !(c.is_alphanumeric() || "_:!".contains(c))).map_or(0, |at| at + 1);
    &code[start..open]
}

/// Functions that take a code, and its index among their arguments.
fn signatures(sources: &[Source]) -> BTreeMap<String, BTreeSet<Places>> {
    let mut all: BTreeMap<String, BTreeSet<Places>> = BTreeMap::new();
    for source in sources {
        for (at, _) in source.code.match_indices("fn ") {
            let Some(open) = source.code[at..].find('(').map(|open| at + open) else { continue };
            let name = source.code[at + 3..open].split('<').next().unwrap_or_default();
            let (arguments, end) = source.arguments(open);
            let names = arguments.iter().map(|a| source.code[a.clone()].trim());
            let names: Vec<&str> = names.filter(|a| !a.ends_with("self")).collect();
            let place =
                |of: &[&str]| names.iter().position(|a| of.iter().any(|n| a.starts_with(&format!("{n}:"))));
            if let Some(code) = place(&["code"]) {
                let message = place(&["message", "sentence", "what", "why", "detail"]);
                let body = &source.code[end..];
                let kind = kind(&body[..body.find("fn ").unwrap_or(body.len())])
                    .unwrap_or_else(|| "BadInput".to_owned());
                let places = Places { kind, code, message, help: place(&["help"]) };
                all.entry(name.to_owned()).or_default().insert(places);
            }
        }
    }
    all
}

/// All codes of the product.
///
/// # Errors
/// When the tree cannot be read.
pub fn codes() -> Result<Codes> {
    let mut sources = Vec::new();
    for path in files(&["rs"])? {
        let name = short(&path);
        let apart = APART.iter().any(|folder| name.starts_with(&format!("{folder}/")));
        if !apart
            && !name.split('/').any(|part| ["tests", "tests.rs", "testing", "testing.rs"].contains(&part))
        {
            sources.push(Source::new(&std::fs::read_to_string(root().join(path))?));
        }
    }
    let signatures = signatures(&sources);
    let mut all = Codes::new();
    for source in &sources {
        for (open, _) in source.code.match_indices('(') {
            let called = callee(&source.code, open);
            let (owner, name) = called.rsplit_once("::").unwrap_or(("", called));
            let Some(places) = signatures.get(name) else { continue };
            // Everything has a `new`.
            if name == "new" && !["Error", "Problem", "Self"].iter().any(|end| owner.ends_with(end)) {
                continue;
            }
            let (arguments, end) = source.arguments(open);
            let found = places.iter().find_map(|p| Some((p, source.code_of(arguments.get(p.code)?)?)));
            let Some((places, code)) = found else { continue };
            let text = |place: Option<usize>| {
                place.and_then(|p| arguments.get(p)).map(|a| source.sentence(a.clone())).unwrap_or_default()
            };
            let help = if places.help.is_some() { text(places.help) } else { source.help(end) };
            let called = kind(&source.code[open - called.len()..end]).unwrap_or_else(|| places.kind.clone());
            let said = Said { message: text(places.message), help, kind: called };
            all.entry(code).or_default().insert(said);
        }
    }
    for said in all.values_mut() {
        // If a message occurs with and without a hint, keep the one with the hint.
        let advised: BTreeSet<String> =
            said.iter().filter(|s| !s.help.is_empty()).map(|s| s.message.clone()).collect();
        said.retain(|s| !s.help.is_empty() || !advised.contains(&s.message));
        if said.iter().any(|s| !s.message.is_empty()) {
            said.retain(|s| !s.message.is_empty());
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_found_with_its_sentence_and_advice() {
        let text = r#"
fn fail(code: &'static str, what: String) -> Error { Error::new(Kind::Runtime, code, what) }
fn new(kind: Kind, code: &'static str, message: impl Into<String>) -> Self {}
fn a() {
    let why = format!("{n} of {{all}} rows, \
                       too many");
    fail(codes::TOO_MANY, why).at("x").help("take fewer");
    Error::new(Kind::Runtime, codes::PLAIN, "it is plain"); // fail("not-this", "in a comment")
}
"#;
        let sources = [Source::new(text)];
        let known = signatures(&sources);
        assert_eq!(
            known["fail"].first(),
            Some(&Places { kind: "Runtime".into(), code: 0, message: Some(1), help: None })
        );
        let source = &sources[0];
        let open = text.rfind("fail(codes::TOO").expect("a call") + 4;
        let (arguments, end) = source.arguments(open);
        assert_eq!(source.code_of(&arguments[0]).as_deref(), Some("too-many"));
        assert_eq!(source.sentence(arguments[1].clone()), "… of {all} rows, too many");
        assert_eq!(source.help(end), "take fewer");
        assert_eq!(
            callee(&source.code, text.find("(Kind::Runtime, codes::PLAIN").expect("a call")),
            "Error::new"
        );
    }
}
