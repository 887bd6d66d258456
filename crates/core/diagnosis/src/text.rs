//! Formats text for terminals and shells.

use std::time::Duration;

use base::go;

use crate::Observed;

/// The printable names of members, separated by commas.
pub(crate) fn names(members: &[&Observed]) -> String {
    members.iter().map(|it| it.name()).collect::<Vec<_>>().join(", ")
}

/// Quotes text from a member if it has characters that could break a line or control a terminal.
pub fn safe(text: &str) -> String {
    let quoted = go::quote(text.as_bytes());
    let unquoted = quoted[1..quoted.len() - 1].replace("\\\"", "\"");
    if unquoted == text { unquoted } else { quoted }
}

/// Makes a line of [`safe`] text a comment for a shell. An interactive zsh has no comments by
/// default, so substitutions are escaped too.
pub fn comment(line: &str) -> String {
    format!("# {}", line.replace('$', r"\x24").replace('`', r"\x60"))
}

/// For [`safe`] text that cannot be a [`comment`]: replaces what would make a shell start another
/// command, write a file, or continue a quotation on the next line.
pub fn inert(text: &str) -> String {
    let has_open_quote = text.contains("\\\"") || !text.matches('"').count().is_multiple_of(2);
    let replace = |character| match character {
        ';' => ",".to_owned(),
        '\'' => "’".to_owned(),
        '"' if has_open_quote => "”".to_owned(),
        '$' | '`' | '|' | '&' | '<' | '>' | '!' => format!("\\x{:02x}", u32::from(character)),
        _ => character.to_string(),
    };
    text.chars().map(replace).collect()
}

/// Quotes `text` as one argument for bash or zsh, if necessary.
pub fn shell_word(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:,@".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.to_owned();
    }
    if safe(text) == text {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let escape = |byte| match is_plain(byte) {
        true => char::from(byte).to_string(),
        false => format!("\\x{byte:02x}"),
    };
    format!("$'{}'", text.bytes().map(escape).collect::<String>())
}

/// Formats a number of bytes.
pub fn size(bytes: i64) -> String {
    go::human_bytes(bytes.max(0).cast_unsigned())
}

/// Formats a duration in the largest unit of which it has at least two.
pub(crate) fn age(time: Duration) -> String {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    match units.into_iter().find(|(seconds, _)| time.as_secs() >= 2 * seconds) {
        Some((seconds, unit)) => format!("{} {unit}", time.as_secs() / seconds),
        None => format!("{:.1} s", time.as_secs_f64()),
    }
}

/// Makes a text that was worded for the log printable, without a final period. A shell comment
/// would have its backticks escaped.
pub(crate) fn printable(text: &str) -> String {
    safe(&text.trim_end_matches('.').replace('`', "\""))
}

/// Makes a printable sentence from advice that was worded for the log.
pub(crate) fn sentence(text: &str) -> String {
    let mut text = printable(text);
    text.get_mut(..1).into_iter().for_each(str::make_ascii_uppercase);
    text + "."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_only_if_a_shell_would_change_them() {
        assert_eq!(shell_word("https://a:1,b:2"), "https://a:1,b:2");
        assert_eq!(shell_word("[::1]:2379"), "'[::1]:2379'");
        assert_eq!(shell_word("ann's $files/ca.pem"), r"'ann'\''s $files/ca.pem'");
        assert_eq!(shell_word("a\n'\u{1b}"), r"$'a\x0a\x27\x1b'");
        assert_eq!(shell_word(""), "''");
    }
}
