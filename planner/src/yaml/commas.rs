//! Inside `{…}` and `[…]` a comma ends a value, even between function arguments: `{total: round(price, 2)}`
//! parses as `total: round(price` and a key `2)`. This module reports that once and rejoins the value, to
//! avoid follow-on errors.

use super::{Entry, Node, Value, shown};
use crate::codes;
use crate::diagnostic::{At, Diagnostics};

pub(super) const HELP: &str =
    "a comma or a bracket ends a value inside {…} and […]: put the value in quotes, or on a line of its own";

/// Maximum number of comma-separated pieces that are rejoined.
const MOST_PARTS: usize = 32;

/// Whether a line has a value with parentheses or quotes inside braces or brackets, so that a comma may be why it cannot be read.
pub(super) fn may_end_a_value(line: &str) -> bool {
    let inside = line.find(['{', '[']).map(|at| &line[at..]);
    inside.is_some_and(|inside| inside.contains('(') && inside.contains(',') || inside[1..].contains('['))
}

/// Opening minus closing parentheses in a text.
fn open(text: &str) -> i64 {
    let (mut open, mut quoted) = (0, false);
    for c in text.chars() {
        match c {
            '\'' => quoted = !quoted,
            '(' if !quoted => open += 1,
            ')' if !quoted => open -= 1,
            _ => {}
        }
    }
    open
}

/// The text of a value that ends within the arguments of a function, and how many parentheses are open.
fn unfinished(node: &Node) -> Option<(&str, i64)> {
    let text = node.text()?;
    let call =
        text.find('(').is_some_and(|at| text[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_'));
    let open = open(text);
    (call && open > 0).then_some((text, open))
}

/// How many of the following texts complete an unfinished one, if they do.
fn rest<'a>(mut open_now: i64, texts: impl Iterator<Item = Option<&'a str>>) -> Option<usize> {
    for (place, text) in texts.take(MOST_PARTS).enumerate() {
        open_now += open(text?);
        if open_now <= 0 {
            return (open_now == 0).then_some(place + 1);
        }
    }
    None
}

fn report(whole: &str, at: &At, diags: &mut Diagnostics) {
    let cut = whole.split(',').next().unwrap_or_default();
    let message = format!("the value ends at its first comma: `{}`", shown(cut));
    let quoted = format!("write \"{}\": {HELP}", shown(whole));
    diags.error_help(codes::YAML_COMMA, at, message, quoted);
}

/// The entries of a mapping, with comma-split values rejoined.
pub(super) fn in_map(entries: Vec<Entry>, diags: &mut Diagnostics) -> Vec<Entry> {
    if !entries.iter().any(|entry| matches!(entry.node.value, Value::Null) && entry.key.contains(')')) {
        return entries;
    }
    let mut whole: Vec<Entry> = Vec::with_capacity(entries.len());
    let mut left = entries.into_iter();
    while let Some(mut entry) = left.next() {
        let found = unfinished(&entry.node).and_then(|(text, open)| {
            let keys = left
                .as_slice()
                .iter()
                .map(|next| matches!(next.node.value, Value::Null).then_some(next.key.as_str()));
            let count = rest(open, keys)?;
            let parts = left.as_slice()[..count].iter().map(|next| next.key.as_str());
            Some((std::iter::once(text).chain(parts).collect::<Vec<_>>().join(", "), count))
        });
        if let Some((text, count)) = found {
            report(&text, &entry.node.at, diags);
            entry.node.value = Value::Text(text);
            left.by_ref().take(count).for_each(drop);
        }
        whole.push(entry);
    }
    whole
}

/// The elements of a list, with comma-split values rejoined.
pub(super) fn in_list(items: Vec<Node>, diags: &mut Diagnostics) -> Vec<Node> {
    if !items.iter().any(|item| unfinished(item).is_some()) {
        return items;
    }
    let mut whole: Vec<Node> = Vec::with_capacity(items.len());
    let mut left = items.into_iter();
    while let Some(mut item) = left.next() {
        let found = unfinished(&item).and_then(|(text, open)| {
            let count = rest(open, left.as_slice().iter().map(Node::scalar))?;
            let parts = left.as_slice()[..count].iter().filter_map(Node::scalar);
            Some((std::iter::once(text).chain(parts).collect::<Vec<_>>().join(", "), count))
        });
        if let Some((text, count)) = found {
            report(&text, &item.at, diags);
            item.value = Value::Text(text);
            left.by_ref().take(count).for_each(drop);
        }
        whole.push(item);
    }
    whole
}
