//! One card of an address book (RFC 6350, and the older forms that phones write) as the values of a row.

use conveyor_model::dead_letter::RowError;

/// The columns, all of them text.
pub(crate) const COLUMNS: [&str; 4] = ["name", "email", "phone", "organization"];

/// The values of a card, in the order of [`COLUMNS`]; of several addresses or numbers the first.
///
/// # Errors
/// Why the card is no row.
pub(crate) fn values(card: &[u8]) -> Result<[Option<String>; 4], RowError> {
    let text = std::str::from_utf8(card)
        .map_err(|e| RowError::new("card-not-utf8", format!("the card is not UTF-8: {e}")))?;
    if !text.trim_end().to_ascii_uppercase().ends_with("END:VCARD") {
        return Err(RowError::new("card-cut", "the card has no END:VCARD"));
    }
    // A line that begins with a blank goes on with the one before it.
    let text = text.replace("\r\n", "\n").replace("\n ", "").replace("\n\t", "");
    let first = |wanted: &str| {
        text.lines().find_map(|line| {
            let (name, value) = line.split_once(':')?;
            // `item1.EMAIL;TYPE=work` is an EMAIL.
            let name = name.split(';').next()?.rsplit('.').next()?;
            (name.eq_ignore_ascii_case(wanted) && !value.trim().is_empty()).then(|| plain(value))
        })
    };
    let name =
        first("FN").ok_or_else(|| RowError::new("card-without-name", "the card has no FN").column("name"))?;
    let organization = first("ORG").map(|org| org.trim_end_matches(';').to_owned());
    Ok([Some(name), first("EMAIL"), first("TEL"), organization])
}

/// A value without its escapes.
fn plain(value: &str) -> String {
    value.trim().replace("\\n", "\n").replace("\\,", ",").replace("\\;", ";").replace("\\\\", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_card_as_phones_write_it() {
        let card = "BEGIN:VCARD\r\nVERSION:3.0\r\nFN:Grace\r\n  Hopper\r\nitem1.EMAIL;type=WORK:grace@navy.example\r\nORG:Navy;\r\nEND:VCARD\r\n";
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(
            values(card.as_bytes()),
            Ok([text("Grace Hopper"), text("grace@navy.example"), None, text("Navy")])
        );
        let nameless = values(b"BEGIN:VCARD\nTEL:1\nEND:VCARD\n").expect_err("nobody");
        assert_eq!(nameless.code, "card-without-name");
        assert_eq!(values(b"BEGIN:VCARD\nFN:Ada\n").expect_err("half a card").code, "card-cut");
    }
}
