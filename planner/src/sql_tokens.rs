//! Tells whether a place in SQL text is inside a string, a quoted name or a comment.

pub(crate) enum Token {
    String,
    Name,
    Comment,
}

pub(crate) fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '$'
}

/// The token that is still open at the end of this SQL.
pub(crate) fn inside(mut sql: &str) -> Option<Token> {
    while let Some(first) = sql.chars().next() {
        let rest = &sql[first.len_utf8()..];
        let tag = rest.trim_start_matches(|c| c != '$' && is_word(c)).strip_prefix('$');
        let (token, after) = match (first, tag) {
            ('\'', _) => (Token::String, past(rest, "'")),
            ('"' | '`', _) => (Token::Name, past(rest, &sql[..1])),
            ('e' | 'E', _) if rest.starts_with('\'') => (Token::String, past_escaped(&rest[1..])),
            ('-', _) if rest.starts_with('-') => (Token::Comment, past(rest, "\n")),
            ('/', _) if rest.starts_with('*') => (Token::Comment, past_comment(&rest[1..])),
            ('$', Some(body)) => (Token::String, past(body, &sql[..sql.len() - body.len()])),
            _ => (Token::Name, Some(if is_word(first) { rest.trim_start_matches(is_word) } else { rest })),
        };
        let Some(after) = after else { return Some(token) };
        sql = after;
    }
    None
}

fn past<'a>(text: &'a str, end: &str) -> Option<&'a str> {
    Some(text.split_once(end)?.1)
}

/// What follows a string with backslash escapes.
fn past_escaped(text: &str) -> Option<&str> {
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            '\'' if !chars.as_str().starts_with('\'') => return Some(chars.as_str()),
            '\'' | '\\' => _ = chars.next(),
            _ => {}
        }
    }
}

/// What follows a comment, which may contain others.
fn past_comment(mut text: &str) -> Option<&str> {
    let mut depth = 1;
    while depth > 0 {
        let close = text.find("*/")?;
        let open = text[..=close].find("/*");
        depth += if open.is_some() { 1 } else { -1 };
        text = &text[open.unwrap_or(close) + 2..];
    }
    Some(text)
}
