//! A lint for secrets and passwords: recognises the usual mistakes, such as quotes or an unexpanded
//! variable. Such a text may be in use, so it stays valid.

const BYTE_ORDER_MARK: char = '\u{feff}';
const QUOTES: [[char; 2]; 4] = [['"'; 2], ['\''; 2], ['“', '”'], ['‘', '’']];
const DIRECTORIES: [&str; 9] =
    ["./", "../", "~/", "/etc/", "/home/", "/mnt/", "/opt/", "/run/", "/var/"];

/// Describes the probable mistake, without quoting the text.
pub fn oddity(text: &str) -> Option<&'static str> {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|sign| sign.is_ascii_uppercase() || sign == '_')
    };
    let is_between =
        |start, end| text.strip_prefix(start).is_some_and(|rest: &str| rest.ends_with(end));
    let is_variable = is_between("${", '}')
        || is_between("$(", ')')
        || is_between("{{", '}')
        || text.strip_prefix('$').is_some_and(is_name);
    let is_quoted =
        |[start, end]: [char; 2]| text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end));
    // Base64 may begin with a slash too, but has no dot.
    let is_path = DIRECTORIES.iter().any(|start| text.starts_with(start))
        || (text.starts_with('/') && text.contains(['.', '-', '_']));
    if text.contains(BYTE_ORDER_MARK) {
        Some("contains a byte order mark, which an editor may have added")
    } else if text.trim() != text {
        Some("begins or ends with a space or a line break, which counts as part of it")
    } else if QUOTES.into_iter().any(is_quoted) {
        Some("is enclosed in quotes, which count as part of it")
    } else if is_variable {
        Some("looks like a variable that was not expanded")
    } else if is_path {
        Some("looks like the path of a file, instead of its content")
    } else {
        None
    }
}

/// Describes the first probable mistake in the lines of a secret.
pub fn secret_oddity(text: &str) -> Option<&'static str> {
    secret_lines(text).find_map(oddity)
}

pub(super) fn secret_lines(text: &str) -> impl Iterator<Item = &str> {
    text.trim_start_matches(BYTE_ORDER_MARK).lines().map(str::trim).filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_usual_mistakes_and_leaves_random_texts_alone() {
        for (word, texts) in [
            ("byte order mark", &["\u{feff}abc"][..]),
            ("space", &["abc ", "abc\r", "\nabc"]),
            ("quotes", &["\"abc\"", "'abc'", "“abc”"]),
            ("variable", &["${A_b}", "$(cat file)", "$SECRET", "{{ secret }}"]),
            ("path", &["/run/secrets/a", "./a", "/data/group.secret"]),
        ] {
            for text in texts {
                assert!(oddity(text).is_some_and(|oddity| oddity.contains(word)), "{text}");
            }
        }
        for text in ["/x7+Qa/09Zz=", "$x9!k", "\"", "it's", "3f9a1c0b"] {
            assert_eq!(oddity(text), None, "{text}");
        }
        assert_eq!(secret_oddity("\u{feff}abc\r\n"), None);
    }
}
