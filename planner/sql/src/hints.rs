//! Suggests corrections for common SQL beginner mistakes that do not parse.

use std::sync::LazyLock;

use regex::Regex;

/// Patterns over the text outside of quotes, and what to do.
const HINTS: &[(&str, &str)] = &[
    ("[‘’“”„`´]", "write plain single quotes around text: 'JFK'"),
    (r"(?i)^\s*(where|filter|if)\b", "write the condition alone, as `distance > 100`"),
    (r";\s*$", "leave out the semicolon"),
    (r"=>", "write >= for greater or equal"),
    (r"=<", "write <= for less or equal"),
    (r"=!", "write <> for not equal"),
    (r"(?i)\b(contains|includes)\b", "write LIKE '%part%'"),
    (r"(?i)\b(starts|begins) with\b", "write LIKE 'part%'"),
    (r"(?i)\bends with\b", "write LIKE '%part'"),
    (
        r"(?i)\blike\s+[^'\s]",
        "write the pattern in single quotes, where `%` matches any characters: LIKE '%part%'",
    ),
    (r"(?i)\bbetween\s+\S+\s+(to|-|\.\.)\s", "write BETWEEN 1 AND 2"),
    (r"(?i)\b(and|or)\s*(<|>|=)", "repeat the column after AND and OR: distance > 1 AND distance < 5"),
    (r"(?i)\bis\s+(not\s+)?[\d']", "IS is for NULL, TRUE and FALSE: write = or <>"),
    (r"(?i)\b(is|are)\s+(equal|greater|less|bigger|smaller)\b", "write =, > or <"),
    (r"\d,\d", "use a dot as the decimal point: 1.5"),
    (
        r"(?i)\b(and|or|not|=|<|>|\+|-|\*|/)\s*$|[=<>+*/-]\s*$",
        "the expression is incomplete after its last word",
    ),
];

/// Our spelling of a window or a temporal join, if the SQL has that of Flink.
pub(crate) fn for_flink(sql: &str) -> Option<&'static str> {
    static FORMS: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?i)\b(?:(descriptor)\s*\(|for\s+system_time\b)")
            .expect("a pattern that is written here")
    });
    let is_window = FORMS.captures(sql)?.get(1).is_some();
    Some(if is_window {
        "write FROM tumble(t, size), hop(t, size, every) or session(t, gap), with lengths such as INTERVAL '1 hour', \
         and group by window_start or window_end. The time is the source's `eventTime`. Unlike in Flink, hop takes the size first"
    } else {
        "for the newest right row at the time of the left one, write ASOF JOIN r ON l.k = r.k AND l.t >= r.t; \
         for a table's current rows, use a `lookup` step"
    })
}

/// A suggested correction for invalid SQL, if one is known.
pub(crate) fn advice(sql: &str) -> Option<String> {
    static KNOWN: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
        let compiled = |(pattern, help): &(&str, &'static str)| {
            (Regex::new(pattern).expect("a pattern that is written here"), *help)
        };
        HINTS.iter().map(compiled).collect()
    });
    if sql.matches('\'').count() % 2 == 1 {
        return Some(
            "double a single quote inside text: 'it''s'; and close the text with a quote".to_owned(),
        );
    }
    // Ignore quoted text.
    let bare: Vec<&str> =
        sql.split('\'').enumerate().map(|(at, part)| if at % 2 == 0 { part } else { "x" }).collect();
    let bare = bare.join("'");
    let within = |list: &str| bare.contains(list) && bare.matches('(').count() != bare.matches(')').count();
    if within("(") || within(")") {
        return Some("each ( needs a matching )".to_owned());
    }
    let known = || KNOWN.iter().find(|(pattern, _)| pattern.is_match(&bare)).map(|(_, help)| *help);
    for_flink(&bare).or_else(known).map(str::to_owned)
}
