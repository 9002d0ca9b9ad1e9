//! Suggests corrections for common YAML beginner mistakes. A correction is offered only if it lets the parser
//! get further.

use crate::text::quoted;
use saphyr_parser::Parser;

/// How many lines before an error are searched for its cause.
const BACK: usize = 20;

/// A corrected line.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fix {
    /// From 1.
    pub(super) line: usize,
    /// What is wrong with it, for a sentence.
    pub(super) why: String,
    /// The whole line, corrected.
    pub(super) text: String,
}

/// The first correction that lets the parser get past this line (counted from 1).
pub(super) fn suggest_fix(text: &str, line: usize) -> Option<Fix> {
    let lines: Vec<&str> = text.lines().collect();
    let at = (0..line.min(lines.len())).rev().find(|&i| !lines[i].trim().is_empty())?;
    let fits = |mended: &Fix| {
        let mut whole = lines.clone();
        whole[mended.line - 1] = &mended.text;
        reads_beyond(&whole.join("\n"), line)
    };
    candidates(&lines, at).into_iter().find(fits)
}

fn reads_beyond(text: &str, line: usize) -> bool {
    for event in Parser::new_from_str(text) {
        match event {
            Ok((_, span)) if span.start.line() > line => return true,
            Ok(_) => {}
            Err(error) => return error.marker().line() > line + 1,
        }
    }
    true
}

fn candidates(lines: &[&str], at: usize) -> Vec<Fix> {
    let before =
        (0..at).rev().find(|&i| !lines[i].trim().is_empty() && !lines[i].trim_start().starts_with('#'));
    let mut found = Vec::new();
    let mut add = |line: usize, why: String, text: String| found.push(Fix { line: line + 1, why, text });
    for line in std::iter::once(at).chain(before) {
        let text = lines[line];
        if let Some(spaced) = without_tabs(text, before.map_or(0, |i| indent(lines[i]))) {
            add(line, "the line is indented with a tab, but YAML requires spaces".to_owned(), spaced);
        }
        for (why, text) in [after_colon(text), value(text)].into_iter().flatten() {
            add(line, why, text);
        }
        add_colon(text).into_iter().for_each(|(why, text)| add(line, why, text));
    }
    for line in (at.saturating_sub(BACK)..=at).rev() {
        brackets(lines[line]).into_iter().for_each(|(why, text)| add(line, why, text));
    }
    let own = indent(lines[at]);
    let mut others: Vec<usize> = Vec::new();
    for line in lines[..at].iter().rev().filter(|line| !line.trim().is_empty()).take(BACK) {
        let dash = line.trim_start().len() - line.trim_start().trim_start_matches("- ").len();
        others.extend([indent(line), indent(line) + dash].into_iter().filter(|other| *other != own));
        if indent(line) == own && dash > 0 && !lines[at].trim_start().starts_with('-') {
            let text = format!("{}- {}", " ".repeat(own), lines[at].trim_start());
            add(at, "a `- ` is missing before this element of a list".to_owned(), text);
        }
    }
    // `filter:` with its value on the next line, not indented further.
    for line in std::iter::once(at).chain(before) {
        let parent = (0..line)
            .rev()
            .find(|&i| !lines[i].trim().is_empty())
            .filter(|&i| lines[i].trim_end().ends_with(':'));
        if let Some(parent) = parent {
            let key = lines[parent].trim_start().trim_start_matches("- ");
            let width = lines[parent].len() - key.len() + 2;
            let why = "a value on its own line must be indented more than its key".to_owned();
            add(line, why, format!("{}{}", " ".repeat(width), lines[line].trim_start()));
        }
    }
    others.sort_by_key(|other| other.abs_diff(own));
    others.dedup();
    for other in others {
        let why = format!("the line is indented by {own} spaces, but the lines it belongs with by {other}");
        add(at, why, format!("{}{}", " ".repeat(other), lines[at].trim_start()));
    }
    found
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

fn without_tabs(line: &str, width: usize) -> Option<String> {
    let rest = line.trim_start();
    line[..line.len() - rest.len()].contains('\t').then(|| format!("{}{rest}", " ".repeat(width.max(2))))
}

/// Splits a line into its prefix, its key, and its value without a comment.
fn parts(line: &str) -> Option<(&str, &str, &str)> {
    let rest = line.trim_start().trim_start_matches("- ");
    let (key, _) = rest.split_once(": ")?;
    if key.is_empty() || key.contains(['{', '[', '"', '\'', '#']) {
        return None;
    }
    let begin = line.len() - rest.len() + key.len() + 2;
    let begin = begin + line[begin..].len() - line[begin..].trim_start().len();
    let end = begin + comment(&line[begin..]).unwrap_or(line.len() - begin);
    Some((key, &line[..begin], line[begin..end].trim_end()))
}

/// The start of a comment outside single quotes.
fn comment(text: &str) -> Option<usize> {
    let quoted = |at: usize| text[..at].matches('\'').count() % 2 == 1;
    text.match_indices(" #").map(|(at, _)| at).find(|&at| !quoted(at))
}

type Correction = Option<(String, String)>;

/// `mode:job`.
fn after_colon(line: &str) -> Correction {
    let rest = line.trim_start().trim_start_matches("- ");
    let (key, value) = rest.split_once(':')?;
    let word = !key.is_empty() && key.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '-');
    let joined = word && !value.starts_with([' ', '/']) && !value.is_empty();
    let head = &line[..line.len() - rest.len()];
    joined.then(|| ("a space is missing after the colon".to_owned(), format!("{head}{key}: {value}")))
}

/// `steps` before indented lines, or `mode job`.
fn add_colon(line: &str) -> Correction {
    let rest = line.trim_start().trim_start_matches("- ");
    let (key, value) = rest.split_once(' ').unwrap_or((rest, ""));
    let word = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric());
    let head = &line[..line.len() - rest.len()];
    let text = format!("{head}{key}: {value}");
    word.then(|| (format!("a colon is missing after `{key}`"), text.trim_end().to_owned()))
}

/// A value that needs quotes, or braces.
fn value(line: &str) -> Correction {
    let (key, head, value) = parts(line)?;
    let first = value.chars().next().filter(|c| !"{[#".contains(*c))?;
    let tail = &line[head.len() + value.len()..];
    let sql = ["filter", "sql", "when"].contains(&key);
    if let Some((inner, _)) = value.split_once(": ")
        && !sql
        && inner.chars().all(char::is_alphanumeric)
    {
        return Some((
            format!("`{inner}` is a key within `{key}`, which needs braces"),
            format!("{head}{{{value}}}{tail}"),
        ));
    }
    if "\"'".contains(first) && value.matches(first).count() == 1 {
        return Some(("a quote is not closed".to_owned(), format!("{head}{value}{first}{tail}")));
    }
    let inside = value.strip_prefix('"').and_then(|v| v.strip_suffix('"')).filter(|v| v.contains('\\'));
    if let Some(inside) = inside {
        let why = "a backslash inside double quotes begins an escape sequence".to_owned();
        return Some((why, format!("{head}'{}'{tail}", inside.replace('\'', "''"))));
    }
    let why = match first {
        '"' | '\'' => "a value that begins with a quote ends at the next quote".to_owned(),
        '*' | '&' | '!' | '%' | '@' | '`' | '>' | '|' => {
            format!("`{first}` has a special meaning at the start of a value")
        }
        _ => "a colon followed by a space begins a new value".to_owned(),
    };
    Some((why, format!("{head}{}{tail}", quoted(value))))
}

/// Braces and brackets that are not closed on their line, or closed once too often.
fn brackets(line: &str) -> Correction {
    let end = comment(line).unwrap_or(line.len());
    let (text, tail) = (line[..end].trim_end(), &line[line[..end].trim_end().len()..]);
    let mut open = Vec::new();
    for c in text.chars() {
        match c {
            '{' => open.push('}'),
            '[' => open.push(']'),
            '}' | ']' if open.last() == Some(&c) => drop(open.pop()),
            '}' | ']' => {
                let less = text.strip_suffix(c)?;
                return Some((format!("there is one `{c}` too many"), format!("{less}{tail}")));
            }
            _ => {}
        }
    }
    let missing: String = open.iter().rev().collect();
    (!missing.is_empty())
        .then(|| (format!("`{missing}` is missing at the end"), format!("{text}{missing}{tail}")))
}

/// Recovers a value truncated at a ` #` inside its own quotes, as in `filter: code = 'A #1'`. `line` starts
/// at the value.
pub(super) fn cut_by_comment<'t>(line: &'t str, value: &str) -> Option<&'t str> {
    let behind = line.strip_prefix(value)?;
    if !behind.trim_start().starts_with('#')
        || value.matches('\'').count().is_multiple_of(2)
        || !behind.contains('\'')
    {
        return None;
    }
    // An apostrophe within a word opens nothing.
    let opened = value.rfind('\'').is_some_and(|at| !value[..at].ends_with(char::is_alphanumeric));
    opened.then(|| line[..comment(line).unwrap_or(line.len())].trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slip_gets_the_line_as_it_was_meant() {
        for (text, line, meant) in [
            ("spec:\n  mode: job\n   source: a\n", 3, "  source: a"),
            ("spec:\n  mode: job\n source: a\n", 3, "  source: a"),
            ("spec:\n  source:\n    name: a\n   file: {path: x}\n", 4, "    file: {path: x}"),
            ("steps:\n  - filter: a > 1\n - filter: b > 1\n", 3, "  - filter: b > 1"),
            ("steps:\n  - filter: a > 1\n   - filter: b > 1\n", 3, "  - filter: b > 1"),
            ("steps:\n  - filter: a > 1\n  filter: b > 1\n", 3, "  - filter: b > 1"),
            ("- filter: note = 'a: b'   # why\n", 1, "- filter: \"note = 'a: b'\"   # why"),
            ("spec:\n\tmode: job\n", 2, "  mode: job"),
            ("spec:\n  mode:job\n  source: a\n", 2, "  mode: job"),
            ("spec:\n  steps\n    - filter: a\n", 2, "  steps:"),
            ("spec:\n  mode job\n  source: a\n", 2, "  mode: job"),
            ("spec:\n  path: \"abc\n  source: a\n", 2, "  path: \"abc\""),
            ("- filter: 'JFK' = origin\n", 1, "- filter: \"'JFK' = origin\""),
            ("- filter: \"a b\" > 1\n", 1, "- filter: '\"a b\" > 1'"),
            ("path: *.csv\n", 1, "path: \"*.csv\""),
            ("path: @x\nb: c\n", 1, "path: \"@x\""),
            ("- filter: {a: 1\n- b: c\n", 1, "- filter: {a: 1}"),
            ("file: {path: x}}\nb: c\n", 1, "file: {path: x}"),
            ("file: path: x\n", 1, "file: {path: x}"),
            ("regex: \"\\d+\"\nb: c\n", 1, "regex: '\\d+'"),
            ("steps:\n- filter:\n  id > 1\nsink: a\n", 3, "    id > 1"),
        ] {
            let error = Parser::new_from_str(text).find_map(Result::err).expect("it is not YAML");
            let mended = suggest_fix(text, error.marker().line());
            assert_eq!(
                mended.as_ref().map(|m| (m.line, m.text.as_str())),
                Some((line, meant)),
                "{text}{mended:?}"
            );
        }
    }

    #[test]
    fn a_comment_within_quotes_is_none() {
        assert_eq!(cut_by_comment("code = 'A #1'  # why", "code = 'A"), Some("code = 'A #1'"));
        for (line, value) in
            [("a > 1  # it's", "a > 1"), ("it's.csv # that's it", "it's.csv"), ("a = 'b' # 'c'", "a = 'b'")]
        {
            assert_eq!(cut_by_comment(line, value), None, "{line}");
        }
    }
}
