//! Transcodes text to lines of UTF-8: from other encodings, classic Mac line breaks, multi-line JSON and JSON
//! arrays.

use conveyor_formats::ndjson::JsonSplitter;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use super::decompress::Packing;

/// The transcoding that a text needs. It changes byte offsets, so such a file is always read from its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Transcoding {
    /// How it is compressed.
    pub(crate) packed: Packing,
    /// Its encoding.
    pub(crate) encoding: &'static Encoding,
    /// Whether lines end with a carriage return alone.
    pub(crate) returns: bool,
    /// Whether JSON values span lines, or are the elements of an array.
    pub(crate) json: bool,
}

impl Transcoding {
    /// Whether there is nothing to do.
    pub(crate) fn is_none(&self) -> bool {
        self.encoding == UTF_8 && !self.returns && !self.json
    }

    /// Starts transcoding from the beginning of a text.
    pub(crate) fn start(self) -> Transcoder {
        let decoder = (self.encoding != UTF_8).then(|| self.encoding.new_decoder_without_bom_handling());
        Transcoder { decoder, returns: self.returns, json: self.json.then(JsonSplitter::default) }
    }
}

/// Transcodes a text incrementally.
pub(crate) struct Transcoder {
    decoder: Option<Decoder>,
    returns: bool,
    json: Option<JsonSplitter>,
}

impl Transcoder {
    /// Transcodes the next piece. `last` marks the end of the input.
    pub(crate) fn push(&mut self, piece: Vec<u8>, last: bool) -> Vec<u8> {
        let mut text = match &mut self.decoder {
            None => piece,
            Some(decoder) => decode(decoder, &piece, last),
        };
        if self.returns {
            text.iter_mut().filter(|b| **b == b'\r').for_each(|b| *b = b'\n');
        }
        if let Some(records) = &mut self.json {
            records.rewrite(&mut text);
        }
        text
    }
}

/// Replaces undecodable bytes. It is invalid UTF-8, so the row is detected and becomes a dead letter.
const BROKEN: u8 = 0xFF;

fn decode(decoder: &mut Decoder, mut from: &[u8], last: bool) -> Vec<u8> {
    let most = decoder.max_utf8_buffer_length_without_replacement(from.len()).unwrap_or(from.len() * 3 + 16);
    let mut text = vec![0; most];
    let mut filled = 0;
    loop {
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(from, &mut text[filled..], last);
        from = &from[read..];
        filled += written;
        match result {
            DecoderResult::InputEmpty => break,
            DecoderResult::OutputFull => text.resize(text.len() * 2 + 16, 0),
            DecoderResult::Malformed(..) => {
                if filled == text.len() {
                    text.resize(text.len() + 16, 0);
                }
                text[filled] = BROKEN;
                filled += 1;
            }
        }
    }
    text.truncate(filled);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recoded(text: &[u8], encoding: &str, (returns, json): (bool, bool), size: usize) -> Vec<u8> {
        let encoding = Encoding::for_label(encoding.as_bytes()).expect("a known encoding");
        let mut recoder = Transcoding { packed: Packing::None, encoding, returns, json }.start();
        let count = text.chunks(size).count();
        let pieces = text.chunks(size).enumerate();
        pieces.flat_map(|(at, piece)| recoder.push(piece.to_vec(), at + 1 == count)).collect()
    }

    #[test]
    fn encodings_become_utf8_wherever_the_text_is_cut() {
        let wide: Vec<u8> = "\u{feff}id,Größe 𝄞\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for size in [1, 3, 1000] {
            assert_eq!(recoded(&wide, "utf-16le", (false, false), size), "\u{feff}id,Größe 𝄞\n".as_bytes());
            assert_eq!(recoded(b"M\xE4rz \x80", "windows-1252", (false, false), size), "März €".as_bytes());
            assert_eq!(recoded(b"a\rb\r", "utf-8", (true, false), size), b"a\nb\n");
        }
        assert_eq!(recoded(b"a\0\0\xD8b\0", "utf-16le", (false, false), 9), b"a\xFFb");
    }

    #[test]
    fn json_values_get_lines_of_their_own() {
        let text = br#" [ {"a": [1, 2],
  "b": "x,\"]\n"} ,{"a":{}}, 3 ] "#;
        let lines = recoded(text, "utf-8", (false, true), 5);
        assert_eq!(lines.len(), text.len());
        let lines = String::from_utf8(lines).expect("UTF-8");
        let values: Vec<serde_json::Value> =
            lines.lines().map(|line| serde_json::from_str(line).expect("a value a line")).collect();
        assert_eq!(
            values,
            [serde_json::json!({"a": [1, 2], "b": "x,\"]\n"}), serde_json::json!({"a": {}}), 3.into()]
        );
        let followed =
            recoded(b"{\"a\":1}{\"a\":\"}{\"} {\"a\":3}\n{\"a\":4},\n{\"a\":5}", "utf-8", (false, true), 3);
        assert_eq!(followed, b"{\"a\":1}\n{\"a\":\"}{\"} \n{\"a\":3}\n{\"a\":4}\n\n{\"a\":5}");
        let spread = recoded(b"{\n\"a\": 1\n}\n{\"a\":\n2}\n", "utf-8", (false, true), 4);
        assert_eq!(spread, b"{ \"a\": 1 }\n{\"a\": 2}\n");
    }
}
