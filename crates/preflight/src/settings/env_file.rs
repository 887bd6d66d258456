//! Parses a file of variables, such as `/etc/default/etcd`.
//!
//! *Absent.* The expansion of `$NAME`, which systemd does not do either.
//!
//! *Contract.* `EnvironmentFile=` of systemd.exec(5). A shell's `export` is accepted as well.

use std::str::Lines;

/// The variables of the file, in order. The error names the line.
pub(super) fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut lines, total) = (text.lines(), text.lines().count());
    let mut variables = Vec::new();
    while let Some(line) = lines.next().map(str::trim_start) {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let rest = lines.clone();
        let refuse = |why: &str| format!("line {}: {why}", total - rest.clone().count());
        let line = line.strip_prefix("export ").unwrap_or(line);
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
        };
        let pair = line.split_once('=').filter(|(name, _)| is_name(name.trim()));
        let (name, start) = pair.ok_or_else(|| refuse("expected NAME=value"))?;
        let value = value(start.trim_start(), &mut lines);
        variables.push((name.trim().to_owned(), value.ok_or_else(|| refuse("unclosed quote"))?));
    }
    Ok(variables)
}

/// Reads the value that begins with `line` and may continue on `lines`. Returns `None` if a quote
/// is not closed.
fn value<'a>(line: &'a str, lines: &mut Lines<'a>) -> Option<String> {
    let mut quote = line.chars().next().filter(|first| matches!(first, '"' | '\''));
    let mut letters = line[usize::from(quote.is_some())..].chars();
    // The length of the part that was quoted, whose trailing spaces belong to the value.
    let (mut value, mut quoted_len) = (String::new(), 0);
    loop {
        match letters.next() {
            None if quote.is_none() => break,
            None => {
                value.push('\n');
                letters = lines.next()?.chars();
            }
            Some(letter) if Some(letter) == quote => (quote, quoted_len) = (None, value.len()),
            Some('\\') if quote != Some('\'') => match letters.next() {
                None => letters = lines.next().unwrap_or_default().chars(),
                Some(next) if quote.is_none() || "\"\\`$".contains(next) => value.push(next),
                Some(next) => value.extend(['\\', next]),
            },
            Some(letter) => value.push(letter),
        }
    }
    value.truncate(value.trim_end().len().max(quoted_len));
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_systemd_reads_them() {
        for (text, value) in [
            ("# A=0\n; A=0\n\n  A = x y \r\n", "x y"),
            ("export A=\"x \\\"y\\\" \\z \" ", "x \"y\" \\z "),
            ("A='$x\\'", "$x\\"),
            ("A=a=1,\\\nb=2", "a=1,b=2"),
            ("A=\"--a \\\n--b\n--c\"", "--a --b\n--c"),
            ("A=x # not a comment", "x # not a comment"),
            ("A=", ""),
        ] {
            assert_eq!(parse(text), Ok(vec![("A".to_owned(), value.to_owned())]), "{text}");
        }
    }

    #[test]
    fn an_error_names_its_line() {
        assert_eq!(parse("A=1\n\nname: a\n"), Err("line 3: expected NAME=value".to_owned()));
        assert_eq!(parse("A=1\nB=\"2\nC=3\n"), Err("line 2: unclosed quote".to_owned()));
    }
}
