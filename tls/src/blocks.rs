//! Finds the blocks of a text in PEM format.
//!
//! Parsers skip a block whose first line they do not recognize, as if it were a comment. Here, **each block
//! is either found or reported**, unless its lines begin with `#`.

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";

/// Returns the blocks of a text in PEM format, in the form that every parser reads. The text may have byte
/// order marks, indentation, any line ends, and no line end between two blocks.
///
/// # Errors
/// Fails with the line and the cause if a block is incomplete, or if the text has binary data.
pub fn normalize_pem(text: &[u8]) -> Result<String, String> {
    let text = String::from_utf8_lossy(text).replace("\r\n", "\n");
    let mut blocks = String::new();
    let mut open = None;
    // C strings and some tools of Windows end a text with these characters.
    for (line, number) in text.trim_end_matches(['\0', '\x1a']).split(['\n', '\r']).zip(1..) {
        read_line(line, &mut open, &mut blocks)
            .map_err(|cause| format!("line {number} {cause}"))?;
    }
    match open {
        Some(_) => Err("its last part is cut off".to_owned()),
        None => Ok(blocks),
    }
}

/// Appends the parts of a line that belong to a block. `open` is the label of the current block.
fn read_line<'a>(
    line: &'a str,
    open: &mut Option<&'a str>,
    blocks: &mut String,
) -> Result<(), String> {
    if has_binary_data(line.as_bytes()) {
        return Err("has binary data or UTF-16; save the file in PEM format, as UTF-8".to_owned());
    }
    let mut rest = trim(line);
    while !rest.is_empty() {
        let part_bytes = match *open {
            None if rest.starts_with('#') => break,
            None => {
                let Some(label) = label_after(BEGIN, rest) else { return check_comment(rest) };
                *open = Some(label);
                BEGIN.len() + label.len() + DASHES.len()
            }
            Some(label) if label_after(END, rest) == Some(label) => {
                *open = None;
                END.len() + label.len() + DASHES.len()
            }
            Some(label) if rest.starts_with(DASHES) => {
                return Err(format!(
                    "should be {END}{label}{DASHES}; the block before it is cut off"
                ));
            }
            Some(_) => rest.find(DASHES).unwrap_or(rest.len()),
        };
        let (part, after) = rest.split_at(part_bytes);
        blocks.extend([trim(part), "\n"]);
        rest = trim(after);
    }
    Ok(())
}

pub(crate) fn has_binary_data(text: &[u8]) -> bool {
    text.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

/// Checks that the text between two blocks hides no block.
fn check_comment(text: &str) -> Result<(), String> {
    if text.contains("-BEGIN ") || text.contains("-END ") {
        return Err(format!(
            "belongs to a block that cannot be read; each block must begin with a line that has only \
             {BEGIN}NAME{DASHES}"
        ));
    }
    Ok(())
}

fn label_after<'a>(marker: &str, text: &'a str) -> Option<&'a str> {
    Some(text.strip_prefix(marker)?.split_once(DASHES)?.0)
}

fn trim(text: &str) -> &str {
    text.trim_matches(|sign: char| sign.is_whitespace() || sign == '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN A-----\nb25l\n-----END A-----\n";
    const TWO: &str = "-----BEGIN B C-----\ndHdv\ndHdv\n-----END B C-----\n";

    #[test]
    fn the_habits_of_editors_and_scripts_change_nothing() {
        let clean = format!("{ONE}{TWO}");
        for text in [
            clean.clone(),
            format!("{}{}", ONE.trim_end(), TWO.trim_end()),
            format!("\u{feff}{}\u{feff}{TWO}", ONE.trim_end()),
            format!("{ONE}  {}", TWO.replace('\n', " \n\t")),
            clean.replace('\n', "\r\n") + "\x1a",
            clean.replace('\n', "\r"),
            clean.replace('\n', "").replace("dHdvdHdv", "dHdv\ndHdv"),
            format!("subject=CN=é\n----------\n{ONE}# {}\n{TWO}", ONE.replace('\n', "\n# ")),
        ] {
            assert_eq!(normalize_pem(text.as_bytes()).as_ref(), Ok(&clean), "{text:?}");
        }
    }

    #[test]
    fn a_block_that_cannot_be_read_is_reported() {
        for (text, cause) in [
            (format!("{ONE}{}", &TWO[1..]), "line 4 belongs to a block"),
            (format!("{ONE}ca: {TWO}"), "line 4 belongs to a block"),
            (format!("{ONE}# comment{TWO}"), "line 7 belongs to a block"),
            (format!("{}{TWO}", &ONE[..20]), "line 2 should be -----END A-----"),
            (format!("{ONE}{}", &TWO[..25]), "its last part is cut off"),
            (format!("{ONE}-\0-\0"), "line 4 has binary data"),
        ] {
            let error = normalize_pem(text.as_bytes()).expect_err(&text);
            assert!(error.starts_with(cause), "{text:?}: {error}");
        }
    }
}
