//! Localized numbers, with decimal commas and thousands separators.

use std::borrow::Cow;

use super::CsvOptions;

/// Non-breaking spaces, used as thousands separators in French, Swedish, Polish and other languages.
const BLANKS: [&str; 3] = ["\u{a0}", "\u{202f}", "\u{2009}"];

impl CsvOptions {
    /// Normalizes a number to plain notation. `None` if its separators are invalid under these options.
    pub(crate) fn number<'a>(&self, value: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        if self.decimal == b'.' && self.thousands.is_none() {
            return Some(Cow::Borrowed(value));
        }
        let point = value.iter().rposition(|b| *b == self.decimal);
        let (whole, fraction) = value.split_at(point.unwrap_or(value.len()));
        let mut number = match self.thousands {
            Some(mark) => ungrouped(whole, mark)?,
            None => whole.to_vec(),
        };
        if let [_, digits @ ..] = fraction {
            number.push(b'.');
            number.extend_from_slice(digits);
        }
        // Any remaining separator is not a decimal point.
        let marks = number.iter().filter(|b| **b == b'.').count();
        (marks == usize::from(point.is_some())).then_some(Cow::Owned(number))
    }
}

/// Strips thousands separators from an integer part. `None` if the groups are not of three digits.
pub(crate) fn ungrouped(whole: &[u8], mark: u8) -> Option<Vec<u8>> {
    let plain = match (mark, std::str::from_utf8(whole)) {
        (b' ', Ok(text)) if !whole.is_ascii() => {
            BLANKS.iter().fold(text.to_owned(), |text, blank| text.replace(blank, " ")).into_bytes()
        }
        _ => whole.to_vec(),
    };
    if !plain.contains(&mark) {
        return Some(plain);
    }
    let (sign, digits) = match plain.as_slice() {
        [sign @ (b'-' | b'+'), digits @ ..] => (Some(*sign), digits),
        digits => (None, digits),
    };
    let groups = digits.split(|b| *b == mark);
    let whole = groups.clone().enumerate().all(|(at, group)| {
        let right = if at == 0 { (1..=3).contains(&group.len()) } else { group.len() == 3 };
        right && group.iter().all(u8::is_ascii_digit)
    });
    // 0,123 is a fraction or a code.
    let begins = digits.first().is_some_and(|b| *b != b'0');
    (whole && begins).then(|| sign.into_iter().chain(groups.flatten().copied()).collect())
}

/// Whether a point could be either a decimal or a thousands separator: `1.234`.
pub(crate) fn may_be_thousands(value: &[u8]) -> bool {
    let number = value.strip_prefix(b"-").unwrap_or(value);
    match number.iter().position(|b| *b == b'.') {
        Some(at @ 1..=3) if number.len() == at + 4 && number[0] != b'0' => {
            number.iter().enumerate().all(|(place, b)| place == at || b.is_ascii_digit())
        }
        _ => false,
    }
}

/// The decimal and thousands separators of a number that unambiguously has both.
pub(crate) fn marks(value: &[u8]) -> Option<(u8, u8)> {
    let point = value.iter().rposition(|b| matches!(b, b'.' | b','))?;
    let (whole, fraction) = (&value[..point], &value[point + 1..]);
    let digits = !fraction.is_empty() && fraction.iter().all(u8::is_ascii_digit);
    let mark = b",.' ".iter().copied().find(|mark| {
        *mark != value[point] && ungrouped(whole, *mark).is_some_and(|plain| plain.len() < whole.len())
    })?;
    digits.then_some((value[point], mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_of_a_number_are_told_by_its_groups() {
        for (value, wanted) in [
            ("1,234.50", Some((b'.', b','))),
            ("-1.234.567,5", Some((b',', b'.'))),
            ("1 234,50", Some((b',', b' '))),
            ("1\u{202f}234,50", Some((b',', b' '))),
            ("1'234.50", Some((b'.', b'\''))),
            ("1,234", None),
            ("12,34.5", None),
            ("0,234.5", None),
            ("192.168.1,1", None),
        ] {
            assert_eq!(marks(value.as_bytes()), wanted, "{value}");
        }
    }

    #[test]
    fn a_point_before_three_digits_is_unclear() {
        for (value, wanted) in [
            ("1.234", true),
            ("-12.345", true),
            ("0.123", false),
            ("1.23", false),
            ("1234.567", false),
            ("1.2345", false),
        ] {
            assert_eq!(may_be_thousands(value.as_bytes()), wanted, "{value}");
        }
    }

    #[test]
    fn numbers_become_those_of_programs() {
        let csv = CsvOptions { decimal: b',', thousands: Some(b'.'), ..CsvOptions::default() };
        let number =
            |text: &str| csv.number(text.as_bytes()).map(|n| String::from_utf8_lossy(&n).into_owned());
        assert_eq!(number("-1.234,5").as_deref(), Some("-1234.5"));
        assert_eq!(number("12,5").as_deref(), Some("12.5"));
        assert_eq!(number("12.5"), None);
        assert_eq!(number("1,234.5"), None);
    }
}
