//! JSON that is spread over lines or stands in an array: each value gets a line of its own.

/// Whether a text is a list of values; `None` if it has nothing but blanks so far.
pub fn is_list(text: &[u8]) -> Option<bool> {
    // A byte order mark is no blank, and says nothing.
    text.iter().find(|b| !b.is_ascii_whitespace() && b.is_ascii()).map(|b| *b == b'[')
}

/// Puts each JSON value of a text on a line of its own: line ends within a value become blanks, and so do the brackets of an array
/// around all values; the commas between its elements become line ends, and objects that follow each other at once get one.
#[derive(Debug, Default)]
pub struct JsonSplitter {
    /// Open brackets and braces.
    depth: u32,
    quoted: bool,
    escaped: bool,
    /// Whether the text is an array of records; not known before its first byte that is no blank.
    array: Option<bool>,
    /// An object has ended in this line.
    ended: bool,
    /// The record that is open is an object.
    object: bool,
    /// The last byte that is no blank, outside of strings.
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
                // No value begins here: the record before lacks its `}`, and must not swallow all later ones.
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
