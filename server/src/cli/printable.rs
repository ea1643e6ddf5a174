//! Escapes control characters, so that a name or a key cannot command the terminal or forge a line.
//!
//! The escapes have the form of JSON, so output in JSON keeps its meaning.

/// Returns a name for use within one line.
pub(super) fn name(text: &str) -> String {
    escape(text, &[])
}

/// Returns a text that keeps its lines and tabs.
pub(super) fn lines(text: &str) -> String {
    escape(text, &['\n', '\t'])
}

fn escape(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for sign in text.chars() {
        let changes_direction = matches!(sign, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (sign.is_control() || changes_direction) && !kept.contains(&sign) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(sign)));
        } else {
            escaped.push(sign);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_change() {
        assert_eq!(name("a\x1b[2J\n\u{9b}\u{202e}"), r"a\u001b[2J\u000a\u009b\u202e");
        assert_eq!(lines("a\r\n\tb"), "a\\u000d\n\tb");
        let plain = r#"Zoë's "名前" DOMAIN\user"#;
        assert_eq!(name(plain), plain);
    }
}
