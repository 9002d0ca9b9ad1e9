//! Converts a body's text to UTF-8 from the `charset` of its `Content-Type`.

use bytes::Bytes;
use conveyor_model::{Error, Result};
use encoding_rs::{Encoding, UTF_8};
use hyper::HeaderMap;
use hyper::header::CONTENT_TYPE;

use crate::codes;

/// Fails with `BadInput` if the charset is unknown, or the body is not valid in it.
pub(super) fn to_utf8(headers: &HeaderMap, body: Bytes) -> Result<Bytes> {
    let Some(label) = label(headers) else { return Ok(body) };
    let named = Encoding::for_label_no_replacement(label.as_bytes());
    // Some clients name a default code page for UTF-8. Other text in a code page is almost never valid UTF-8.
    if named == Some(UTF_8) || (named.is_none_or(Encoding::is_single_byte) && str::from_utf8(&body).is_ok()) {
        return Ok(body);
    }
    let unknown = || {
        Error::bad_input(codes::HTTP_MEDIA_TYPE, "the `charset` of the body is not supported")
            .help("send UTF-8, or name another WHATWG encoding")
    };
    let (encoding, mark) = Encoding::for_bom(&body).or(named.map(|named| (named, 0))).ok_or_else(unknown)?;
    let text =
        encoding.decode_without_bom_handling_and_without_replacement(&body[mark..]).ok_or_else(|| {
            Error::bad_input(codes::HTTP_BODY, format!("the body is not valid {}", encoding.name()))
                .help("correct the `charset` in `Content-Type`")
        })?;
    Ok(text.into_owned().into())
}

fn label(headers: &HeaderMap) -> Option<&str> {
    let mut parameters =
        headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').filter_map(|p| p.split_once('='));
    let (_, value) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    Some(value.trim().trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_decoded_by_its_charset_or_refused() {
        let cases: [(&str, &[u8], Result<&str, &str>); 7] = [
            ("charset=ISO-8859-2", b"\xA3\xF3d\xBC", Ok("Łódź")),
            ("header=present; Charset=\"windows-1252\"", b"\x80", Ok("€")),
            ("charset=ISO-8859-1", "é".as_bytes(), Ok("é")),
            ("charset=utf-16", b"\xFE\xFF\0a", Ok("a")),
            ("charset=utf-16le", b"a\0b", Err("http-body")),
            ("charset=ebcdic", b"\xC1", Err("http-media-type")),
            ("charset=binary", b"a", Ok("a")),
        ];
        for (parameters, body, expected) in cases {
            let media = format!("text/csv; {parameters}").parse().unwrap();
            let text = to_utf8(&HeaderMap::from_iter([(CONTENT_TYPE, media)]), Bytes::from_static(body));
            assert_eq!(text.map_err(|e| e.code()), expected.map(Bytes::from), "{parameters}");
        }
    }
}
