//! The characters that `trim` removes in DuckDB, which the translator passes as a second argument.

/// Unicode's space separators.
pub(crate) const SPACES: &str = " \u{a0}\u{1680}\u{2000}\u{2001}\u{2002}\u{2003}\u{2004}\u{2005}\u{2006}\u{2007}\u{2008}\u{2009}\u{200a}\u{202f}\u{205f}\u{3000}";

/// Translated SQL without that argument. State is found by such text, and releases up to 0.4.0 passed no argument.
pub fn without_spaces(sql: &str) -> String {
    sql.replace(&format!(", '{SPACES}')"), ")")
}
