//! Diagnostics about manifests, with source locations and compiler-style rendering.

use std::fmt;
use std::sync::Arc;

/// The severity of a diagnostic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Prevents planning.
    Error,
    /// Does not prevent planning.
    Warning,
}

/// One diagnostic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnostic {
    /// Error or warning.
    pub severity: Severity,
    /// Stable and kebab-case: `unknown-column`, `duplicate-key`.
    pub code: &'static str,
    /// One sentence: what is wrong.
    pub message: String,
    /// The document's name as given to [`crate::parse`].
    pub file: String,
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    /// Characters to underline, at least 1.
    pub length: usize,
    /// The field: `spec.steps[2].lookup.on`. Empty for the document as a whole.
    pub path: String,
    /// The line of the manifest, where there is one.
    pub snippet: Option<String>,
    /// A suggested fix, or the nearest valid name.
    pub help: Option<String>,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };
        write!(f, "{word}[{}]: {}", self.code, self.message)?;
        write!(f, "\n --> {}", self.file)?;
        // Line 0 is in none of the user's files.
        if self.line > 0 {
            write!(f, ":{}:{}", self.line, self.column)?;
        }
        if let Some(snippet) = &self.snippet {
            let number = if self.line > 0 { self.line.to_string() } else { String::new() };
            let margin = " ".repeat(number.len());
            let space = " ".repeat(self.column.saturating_sub(1));
            let marks = "^".repeat(self.length.max(1));
            write!(f, "\n {margin} |\n {number} | {snippet}\n {margin} | {space}{marks}")?;
        }
        if !self.path.is_empty() {
            write!(f, "\n  = path: {}", self.path)?;
        }
        if let Some(help) = &self.help {
            write!(f, "\n  = help: {help}")?;
        }
        Ok(())
    }
}

/// Longest piece of a key that a path shows; keys come from the user and may be of any length.
const KEY_SHOWN: usize = 64;
/// Longest manifest line that a snippet shows, in characters.
const SNIPPET_SHOWN: usize = 200;
/// Maximum number of diagnostics; more would not help with a file that is wrong on every line.
const MOST: usize = 200;

/// The field path of a node. Shares its parents, so that memory stays linear for deep documents.
#[derive(Debug, Clone, Default)]
pub(crate) struct Path(Option<Arc<Segment>>);

#[derive(Debug)]
struct Segment {
    parent: Path,
    step: PathStep,
}

#[derive(Debug)]
enum PathStep {
    Key(String),
    Index(usize),
    /// Anywhere in an SQL script whose text starts at this line and column.
    Script(usize, usize),
}

impl Path {
    pub(crate) fn of_script(line: usize, column: usize) -> Path {
        Path(Some(Arc::new(Segment { parent: Path::default(), step: PathStep::Script(line, column) })))
    }

    /// Where its script starts, if it is in one.
    pub(crate) fn script(&self) -> Option<(usize, usize)> {
        if let PathStep::Script(line, column) = self.0.as_ref()?.step { Some((line, column)) } else { None }
    }

    pub(crate) fn key(&self, key: &str) -> Path {
        let key = key.chars().take(KEY_SHOWN).collect();
        Path(Some(Arc::new(Segment { parent: self.clone(), step: PathStep::Key(key) })))
    }

    pub(crate) fn index(&self, index: usize) -> Path {
        Path(Some(Arc::new(Segment { parent: self.clone(), step: PathStep::Index(index) })))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(segment) = &self.0 else { return Ok(()) };
        segment.parent.fmt(f)?;
        match &segment.step {
            PathStep::Key(key) if segment.parent.0.is_none() => f.write_str(key),
            PathStep::Key(key) => write!(f, ".{key}"),
            PathStep::Script(..) => Ok(()),
            PathStep::Index(index) => write!(f, "[{index}]"),
        }
    }
}

/// A location in a document.
#[derive(Debug, Clone, Default)]
pub(crate) struct At {
    /// Index of the document.
    pub(crate) file: usize,
    /// From 1.
    pub(crate) line: usize,
    /// From 1, in characters.
    pub(crate) column: usize,
    /// In characters.
    pub(crate) length: usize,
    pub(crate) path: Path,
}

/// A value with its location.
#[derive(Debug, Clone)]
pub(crate) struct Located<T> {
    pub(crate) value: T,
    pub(crate) at: At,
}

/// Masks the credentials of URLs in a line, and what may be a key in HTTP URLs, preserving its width.
pub fn masked(line: &str) -> String {
    let mut shown = String::with_capacity(line.len());
    let mut rest = line;
    while let Some((before, after)) = rest.split_once("://") {
        shown.push_str(before);
        shown.push_str("://");
        let host = after.find(|c: char| c == '/' || c.is_whitespace() || c == '\'' || c == '"');
        let authority = &after[..host.unwrap_or(after.len())];
        let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(u, h)| (Some(u), h));
        // `abfs` has the container there.
        let container = before.ends_with("abfs") || before.ends_with("abfss");
        if let Some(user) = user.filter(|user| container && !user.contains(':')) {
            shown.push_str(user);
            shown.push('@');
        } else if let Some(user) = user {
            shown.extend(user.chars().map(|_| '*'));
            shown.push('@');
        }
        rest = &after[authority.len() - host.len()..];
        if before.ends_with("http") || before.ends_with("https") {
            let url =
                rest.split([' ', '\'', '"']).next().unwrap_or_default().trim_end_matches(['}', ']', ',']);
            shown.push_str(&masked_resource(url));
            rest = &rest[url.len()..];
        }
    }
    shown.push_str(rest);
    shown
}

/// Masks the query of `host/path?query`, and the parts of the path that are long enough to be a webhook's key.
fn masked_resource(url: &str) -> String {
    let stars = |text: &str| "*".repeat(text.chars().count());
    let (path, query) = url.split_at(url.find('?').map_or(url.len(), |at| at + 1));
    let parts = path.split('/').enumerate();
    let parts =
        parts.map(|(index, part)| if index > 0 && part.len() >= 16 { stars(part) } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("/") + &stars(query)
}

/// Name and lines of the documents, for snippets.
#[derive(Debug, Clone, Default)]
pub(crate) struct Files(pub(crate) Arc<Vec<Document>>);

impl Files {
    fn line(&self, at: &At) -> Option<&str> {
        self.0.get(at.file)?.text.lines().nth(at.line.checked_sub(1)?)
    }

    /// A scalar's line with the scalar replaced by `new`, if it appears there verbatim.
    pub(crate) fn rewritten(&self, at: &At, text: &str, new: &str) -> Option<String> {
        let line = self.line(at)?;
        let (begin, _) = line.char_indices().nth(at.column.checked_sub(1)?)?;
        let written = [text.to_owned(), format!("\"{text}\""), format!("'{}'", text.replace('\'', "''"))];
        let old = written.iter().find(|old| line[begin..].starts_with(old.as_str()))?;
        let whole = format!("{}{}{}", &line[..begin], crate::text::quoted(new), &line[begin + old.len()..]);
        Some(whole.trim().to_owned())
    }

    /// The location of the word at byte `offset` of a scalar's text, if the scalar is written like that apart from white space.
    pub(crate) fn within(&self, at: &At, text: &str, offset: usize) -> At {
        let found = || {
            let (before, rest) = text.split_at_checked(offset)?;
            let length = rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_').count().max(1);
            if let Some((line, column)) = at.path.script() {
                let (line, column) = (
                    line + before.matches('\n').count(),
                    column + before.rsplit('\n').next()?.chars().count(),
                );
                let found = At { line, column, length, ..at.clone() };
                let written = self.line(&found)?;
                if !written.contains('$') {
                    return written.contains(rest.lines().next().unwrap_or_default()).then_some(found);
                }
                // The values of parameters may have moved the word within its line.
                let word = String::from_iter(rest.chars().take(length));
                let columns =
                    written.match_indices(&word).map(|(start, _)| written[..start].chars().count() + 1);
                return Some(At {
                    column: columns.min_by_key(|one| one.abs_diff(column)).unwrap_or(1),
                    ..found
                });
            }
            let lines = self.0.get(at.file)?.text.lines().zip(1..).skip(at.line.checked_sub(1)?);
            let all = lines
                .flat_map(|(text, line)| text.chars().zip(1..).map(move |(c, column)| (c, line, column)));
            let mut written =
                all.skip(at.column.checked_sub(1)?).filter(|(c, ..)| !c.is_whitespace()).peekable();
            written.next_if(|(c, ..)| "\"'".contains(*c));
            let mut matches = |text: &str| {
                text.chars()
                    .filter(|c| !c.is_whitespace())
                    .map(|c| written.next().filter(|of| of.0 == c))
                    .collect::<Option<Vec<_>>>()
            };
            let &(_, line, column) = matches(before).and_then(|_| matches(rest))?.first()?;
            Some(At { line, column, length, ..at.clone() })
        };
        found().unwrap_or_else(|| at.clone())
    }
}

/// Collects diagnostics.
#[derive(Debug, Clone, Default)]
pub(crate) struct Diagnostics {
    files: Files,
    list: Vec<Diagnostic>,
    errors: usize,
}

impl Diagnostics {
    pub(crate) fn new(files: Files) -> Self {
        Self { files, list: Vec::new(), errors: 0 }
    }

    pub(crate) fn files(&self) -> &Files {
        &self.files
    }

    /// The error count so far. Compare it before and after a check to see whether that passed.
    pub(crate) fn errors(&self) -> usize {
        self.errors
    }

    /// Whether something was reported with this code.
    pub(crate) fn has(&self, code: &str) -> bool {
        self.list.iter().any(|diagnostic| diagnostic.code == code)
    }

    pub(crate) fn error(&mut self, code: &'static str, at: &At, message: impl Into<String>) {
        self.push(Severity::Error, code, at, message.into(), None);
    }

    pub(crate) fn error_help(
        &mut self,
        code: &'static str,
        at: &At,
        message: impl Into<String>,
        help: impl Into<Option<String>>,
    ) {
        self.push(Severity::Error, code, at, message.into(), help.into());
    }

    pub(crate) fn warning(
        &mut self,
        code: &'static str,
        at: &At,
        message: impl Into<String>,
        help: impl Into<Option<String>>,
    ) {
        self.push(Severity::Warning, code, at, message.into(), help.into());
    }

    fn push(
        &mut self,
        severity: Severity,
        code: &'static str,
        at: &At,
        message: String,
        help: Option<String>,
    ) {
        if severity == Severity::Error {
            self.errors += 1;
        }
        if self.list.len() >= MOST {
            return;
        }
        let file = self.files.0.get(at.file).map_or_else(|| "-".to_owned(), |d| d.name.clone());
        let line = self.files.line(at);
        let snippet =
            line.filter(|l| l.chars().count() <= SNIPPET_SHOWN).map(|l| masked(&l.replace('\t', " ")));
        let rest =
            snippet.as_ref().map_or(1, |s| s.chars().count().saturating_sub(at.column - at.column.min(1)));
        let shown = |text: &str| {
            if at.path.script().is_some() { harmless(&crate::for_script(text)) } else { harmless(text) }
        };
        self.list.push(Diagnostic {
            severity,
            code,
            message: shown(&message),
            file: harmless(&file),
            line: at.line.max(1),
            column: at.column.max(1),
            length: at.length.min(rest).max(1),
            path: harmless(&at.path.to_string()),
            snippet: snippet.map(|line| harmless(&line)),
            help: help.map(|help| shown(&help)),
        });
    }

    /// All diagnostics, in document order.
    pub(crate) fn finish(mut self) -> Vec<Diagnostic> {
        let order = |d: &Diagnostic| self.files.0.iter().position(|f| harmless(&f.name) == d.file);
        self.list.sort_by_cached_key(|d| (order(d), d.line, d.column));
        // A Transform that is used twice reports its errors once.
        self.list.dedup();
        if self.errors > MOST {
            let more = self.errors - MOST;
            if let Some(last) = self.list.last_mut() {
                let note = format!("{more} more errors are not shown; fix these first");
                last.help = Some(last.help.take().map_or(note.clone(), |h| format!("{h}; {note}")));
            }
        }
        self.list
    }
}

/// Sanitizes manifest text for display, hiding terminal control characters and URL credentials. Replaces
/// characters one for one, so that columns stay aligned.
fn harmless(text: &str) -> String {
    let mut shown: Vec<char> = text.chars().map(picture).collect();
    let mut from = 0;
    while let Some(at) = shown[from..].windows(3).position(|w| w == [':', '/', '/']) {
        let start = from + at + 3;
        let ends = |c: &char| c.is_whitespace() || "/\"'`,}]".contains(*c);
        let end = shown[start..].iter().position(ends).map_or(shown.len(), |length| start + length);
        let scheme: String =
            shown[..start - 3].iter().rev().take_while(|c| c.is_ascii_alphanumeric()).collect();
        // `abfs://container@account` holds no secret; the scheme was collected from its end.
        let container = scheme.ends_with("sfba") && !shown[start..end].contains(&':');
        if let Some(user) = shown[start..end].iter().rposition(|c| *c == '@')
            && !container
        {
            shown[start..start + user].fill('*');
        }
        from = start;
    }
    shown.into_iter().collect()
}

/// The Unicode control picture for a control character.
fn picture(c: char) -> char {
    match c {
        '\n' => '\n',
        '\0'..='\x1f' => char::from_u32(0x2400 + c as u32).unwrap_or('\u{fffd}'),
        '\x7f' => '\u{2421}',
        // Bidirectional overrides and invisible characters.
        '\u{80}'..='\u{9f}'
        | '\u{200b}'..='\u{200f}'
        | '\u{202a}'..='\u{202e}'
        | '\u{2066}'..='\u{2069}'
        | '\u{feff}' => '\u{fffd}',
        other => other,
    }
}

/// Help text that names the nearest valid name, or lists them where they are few.
pub(crate) fn did_you_mean<'a>(
    name: &str,
    known: impl IntoIterator<Item = &'a str> + Clone,
) -> Option<String> {
    if let Some(near) = conveyor_expr::nearest(name, known.clone()) {
        return Some(format!("did you mean `{near}`?"));
    }
    let all: Vec<_> = known.into_iter().take(21).map(|k| format!("`{k}`")).collect();
    (!all.is_empty() && all.len() <= 20).then(|| format!("known: {}", all.join(", ")))
}

/// A manifest file, which may hold many YAML documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// Shown in diagnostics; `-` for standard input.
    pub name: String,
    /// The YAML.
    pub text: String,
}

impl Document {
    /// Whether it is an SQL script instead of YAML.
    pub(crate) fn is_script(&self) -> bool {
        self.name.to_ascii_lowercase().ends_with(".sql")
    }
}

#[cfg(test)]
mod tests {
    use super::masked;

    #[test]
    fn passwords_in_urls_are_not_shown() {
        let line = "  file: {path: 's3://me:pa@ss@b/x', endpoint: http://k@h}  # a@b";
        assert_eq!(masked(line), "  file: {path: 's3://********@b/x', endpoint: http://*@h}  # a@b");
        assert_eq!(
            masked("{url: https://h/0123456789abcdef/c?k=é}, 'http://h?k=1'"),
            "{url: https://h/****************/c?***}, 'http://h?***'"
        );
        assert_eq!(masked("no url: a@b"), "no url: a@b");
    }
}
