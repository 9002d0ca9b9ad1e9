//! Rewrites multi-line JSON and JSON arrays to one value per line.

/// Whether a text is an array of values; `None` if it is only whitespace so far.
pub fn is_list(text: &[u8]) -> Option<bool> {
    // Skip a byte order mark as well as whitespace.
    text.iter().find(|b| !b.is_ascii_whitespace() && b.is_ascii()).map(|b| *b == b'[')
}

/// Puts each JSON value on its own line. Line breaks within a value and the brackets of an enclosing array
/// become spaces; the array's commas become line breaks, and adjacent objects get one between them.
#[derive(Debug, Default)]
pub struct JsonSplitter {
    /// Open brackets and braces.
    depth: u32,
    quoted: bool,
    escaped: bool,
    /// Whether the text is an array of records; unknown until the first non-whitespace byte.
    array: Option<bool>,
    /// An object has ended in this line.
    ended: bool,
    /// The record that is open is an object.
    object: bool,
    /// The last non-whitespace byte outside strings.
    last: u8,
}

impl JsonSplitter {
    /// Rewrites the next piece of the text.
    pub fn rewrite(&mut self, text: &mut Vec<u8>) {
        let mut missing = Vec::new();
        for (at, b) in text.iter_mut().enumerate() {
            if self.quoted {
                match *b {
                    _ if self.escaped => self.escaped = false,
                    b'\\' => self.escaped = true,
                    b'"' => self.quoted = false,
                    _ => {}
                }
                continue;
            }
            self.array = self.array.or_else(|| is_list(&[*b]));
            let top = u32::from(self.array == Some(true));
            let before = self.last;
            self.last = if b.is_ascii_whitespace() { before } else { *b };
            match *b {
                b'"' => self.quoted = true,
                // No value can start here: the previous record lacks its `}`, and must not swallow the rest.
                b'{' if self.depth == top + 1 && self.object && before != b':' => missing.push(at),
                b'[' | b'{' => {
                    if self.depth == top {
                        self.object = *b == b'{';
                    }
                    if self.depth < top {
                        *b = b' ';
                    } else if self.depth == top && std::mem::take(&mut self.ended) {
                        missing.push(at);
                    }
                    self.depth += 1;
                }
                b']' | b'}' => {
                    self.depth = self.depth.saturating_sub(1);
                    self.ended = self.depth == top;
                    if self.depth < top {
                        *b = b' ';
                    }
                }
                b',' if self.depth == top => (*b, self.ended) = (b'\n', false),
                b'\n' | b'\r' if self.depth > 0 => *b = b' ',
                b'\n' => self.ended = false,
                _ => {}
            }
        }
        if missing.is_empty() {
            return;
        }
        let mut lines = Vec::with_capacity(text.len() + missing.len());
        let mut from = 0;
        for at in missing {
            lines.extend_from_slice(&text[from..at]);
            lines.push(b'\n');
            from = at;
        }
        lines.extend_from_slice(&text[from..]);
        *text = lines;
    }
}
