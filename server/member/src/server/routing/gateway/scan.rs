//! Decides when to parse JSON that arrives in chunks. Each attempt parses the text from its start,
//! so parsing after every chunk would take quadratic time.

/// Tracks the nesting of a JSON value. Reads each byte once.
#[derive(Default)]
pub(super) struct Scan {
    /// The number of bytes read so far.
    seen: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    /// The length of the text when it was last parsed.
    parsed: usize,
}

impl Scan {
    /// Returns true if `text`, which extends the text of the previous call, should be parsed now.
    /// This is the case when the first value seems complete, and whenever the text has doubled in
    /// size, to detect invalid JSON early.
    pub(super) fn is_due(&mut self, text: &[u8]) -> bool {
        let has_ended = text[self.seen..].iter().any(|byte| {
            self.seen += 1;
            self.ends_with(*byte)
        });
        let is_due = has_ended || text.len() >= 2 * self.parsed;
        if is_due {
            self.parsed = text.len();
        }
        is_due
    }

    /// Returns true if this byte ends a string, object or array at the top level.
    fn ends_with(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'\\' if self.is_in_string => self.is_escaped = true,
            b'"' => {
                self.is_in_string = !self.is_in_string;
                return !self.is_in_string && self.depth == 0;
            }
            _ if self.is_in_string => {}
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                return self.depth == 0;
            }
            _ => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lengths at which a text that arrives byte by byte is parsed.
    fn parsed_at(text: &str) -> Vec<usize> {
        let mut scan = Scan::default();
        (1..=text.len()).filter(|len| scan.is_due(&text.as_bytes()[..*len])).collect()
    }

    #[test]
    fn parses_a_value_when_it_is_complete() {
        for text in [
            r#"{"a":1}"#,
            r#" {"a":{"b":["}",2]},"c":3} "#,
            r#"{"a":"\"}\\"} "#,
            r#""text""#,
            r#"[{},{}]"#,
        ] {
            assert!(parsed_at(text).contains(&text.trim_end().len()), "{text}");
        }
    }

    #[test]
    fn parses_an_incomplete_value_a_logarithmic_number_of_times() {
        for text in [
            format!(r#"{{"key":"{}"#, "a".repeat(1 << 20)),
            format!(r#"{{"key":"{}"#, "}".repeat(1 << 20)),
            format!(r#"{{"a":[{}"#, "{},".repeat(1 << 18)),
            "1".repeat(1 << 20),
            " ".repeat(1 << 20),
        ] {
            let parsed_at = parsed_at(&text);
            assert!(parsed_at.len() <= 21, "{} times: {}…", parsed_at.len(), &text[..12]);
        }
    }
}
