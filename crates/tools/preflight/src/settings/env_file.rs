//! Parses a file of variables, such as `/etc/default/etcd`.
//!
//! *Absent.* The expansion of `$NAME`, which systemd does not do either. Lines that systemd may
//! read differently are an error.
//!
//! *Contract.* `EnvironmentFile=` of systemd.exec(5).

/// The most lines of a file.
const LINES_MAX: usize = 10_000;

/// The remaining lines, with their numbers.
type Lines<'a> = dyn Iterator<Item = (usize, &'a str)> + 'a;

/// The contents of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Parsed {
    /// The variables, in order.
    pub(super) variables: Vec<(String, String)>,
    /// The numbers of the lines that begin with `export`, which systemd ignores.
    pub(super) exports: Vec<usize>,
    /// The numbers of the other lines that systemd ignores, except for headings such as `[Member]`.
    pub(super) malformed: Vec<usize>,
}

impl Parsed {
    /// The reason to believe that the member has settings that the command line does not show.
    /// The arguments say whether flags were given, and variables outside of this file.
    pub(super) fn unseen_settings(&self, has_flags: bool, has_variables: bool) -> Option<String> {
        let names = || self.variables.iter().map(|(name, _)| name.as_str());
        if names().any(|name| name == "ExecStart") {
            return Some("this is a unit; name its EnvironmentFile instead".to_owned());
        } else if has_flags {
            return None;
        }
        let mut others = self.variables.iter().filter(|(name, _)| name != "DAEMON_ARGS");
        if let Some((name, _)) = others.find(|(_, value)| value.trim_start().starts_with("--")) {
            return Some(format!("the flags in {name} were not checked"));
        }
        let has_setting = names().any(|name| name.starts_with("ETCD_") || name == "DAEMON_ARGS");
        // Debian's file has only comments, and its unit sets the data directory.
        let is_default = self.variables.is_empty() && has_variables;
        (!has_setting && !is_default).then(|| "the file sets no ETCD_* variable".to_owned())
    }
}

/// Parses the text of a file. The error names the line.
pub(super) fn parse(text: &str) -> Result<Parsed, String> {
    if let Some(at) = text.find("\\\r\n") {
        let number = text[..at].matches('\n').count() + 1;
        return Err(format!("line {number}: a backslash before CRLF; use Unix line ends"));
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if text.lines().count() > LINES_MAX {
        return Err(format!("the file has more than {LINES_MAX} lines"));
    }
    let (mut lines, mut parsed) = ((1..).zip(text.lines()), Parsed::default());
    while let Some((number, line)) = lines.next() {
        let line = line.trim_ascii_start();
        let is_comment = line.starts_with(['#', ';']);
        if is_comment && line.ends_with('\\') {
            // systemd before 254 continues the comment.
            return Err(format!("line {number}: a comment ends in a backslash; remove that"));
        } else if is_comment || line.is_empty() {
            continue;
        }
        let Some((name, start)) = line.split_once('=') else {
            parsed.malformed.extend((!line.starts_with('[')).then_some(number));
            continue;
        };
        let value =
            value(start, &mut lines).ok_or_else(|| format!("line {number}: unclosed quote"))?;
        if [name, &value].iter().any(|text| text.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(format!("line {number} is not UTF-8; save the file as UTF-8"));
        }
        let name = name.trim_ascii();
        if !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_') {
            parsed.variables.push((name.to_owned(), value));
        } else if name.split_whitespace().next() == Some("export") {
            parsed.exports.push(number);
        } else {
            parsed.malformed.push(number);
        }
    }
    match parsed.malformed.first() {
        // This is probably another kind of file.
        Some(number) if parsed.variables.is_empty() => {
            Err(format!("line {number}: expected NAME=value"))
        }
        _ => Ok(parsed),
    }
}

/// Reads the value that begins with `line` and may continue on `lines`. Returns `None` if a quote
/// is not closed.
fn value<'a>(line: &'a str, lines: &mut Lines<'a>) -> Option<String> {
    let (mut letters, mut quote) = (line.chars(), None);
    // After the first unquoted letter, quotes and spaces have no special meaning.
    let mut is_bare = false;
    // The length of the part that was quoted, whose trailing spaces belong to the value.
    let (mut value, mut quoted_len) = (String::new(), 0);
    loop {
        let letter = letters.next();
        if quote.is_none() && !is_bare {
            match letter {
                Some(' ' | '\t') => continue,
                Some('"' | '\'') => {
                    quote = letter;
                    continue;
                }
                _ => is_bare = true,
            }
        }
        match letter {
            None if quote.is_none() => break,
            None => {
                value.push('\n');
                letters = lines.next()?.1.chars();
            }
            Some(letter) if Some(letter) == quote => (quote, quoted_len) = (None, value.len()),
            Some('\\') if quote != Some('\'') => match letters.next() {
                None => letters = lines.next().unwrap_or_default().1.chars(),
                Some(next) if quote.is_none() || "\"\\`$".contains(next) => value.push(next),
                Some(next) => value.extend(['\\', next]),
            },
            Some(letter) => value.push(letter),
        }
    }
    value.truncate(value.trim_ascii_end().len().max(quoted_len));
    Some(value)
}

/// Splits a value into words and removes their quotes, as systemd does for `$NAME` in `ExecStart=`.
pub(super) fn words(value: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = value.chars();
    while let Some(letter) = letters.next() {
        if quote.is_none() && letter.is_ascii_whitespace() {
            words.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match letter {
            '\\' => word.extend(letters.next()),
            '"' | '\'' if quote.is_none() => quote = Some(letter),
            _ if quote == Some(letter) => quote = None,
            _ => word.push(letter),
        }
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_systemd_reads_them() {
        for (text, value) in [
            ("# A=0\n; A=0\n\n  A = x y \r\n", "x y"),
            ("[Member]\nA=\"x \\\"y\\\" \\z \" ", "x \"y\" \\z "),
            ("A='$x\\'", "$x\\"),
            ("A=a=1,\\\nb=2", "a=1,b=2"),
            ("A=\"--a \\\n--b\n--c\"", "--a --b\n--c"),
            ("A=x # not a comment", "x # not a comment"),
            ("A=", ""),
            ("A=\"10\"\"0\"", "100"),
            ("A='a' 'b' c 'd'", "abc 'd'"),
            ("A=1\nexport A=2\nno assignment", "1"),
            ("\u{feff}B=1\n\u{a0}C=1\nA=1\u{a0}", "1\u{a0}"),
        ] {
            assert_eq!(
                parse(text).unwrap().variables,
                [("A".to_owned(), value.to_owned())],
                "{text}"
            );
        }
    }

    #[test]
    fn a_file_that_does_not_show_the_settings_is_recognized() {
        for (text, has_flags, has_variables, is_unseen) in [
            ("ETCD_NAME=a\nGOGC=50", false, false, false),
            ("DAEMON_ARGS=--name=a", false, false, false),
            ("NAME=a", true, false, false),
            ("# ETCD_NAME=a", false, true, false),
            ("# ETCD_NAME=a", false, false, true),
            ("NAME=a", false, true, true),
            ("ETCD_NAME=a\nETCD_OPTS=\"--ca-file a\"", false, false, true),
            ("[Service]\nExecStart=/usr/bin/etcd", true, true, true),
        ] {
            let unseen = parse(text).unwrap().unseen_settings(has_flags, has_variables);
            assert_eq!(unseen.is_some(), is_unseen, "{text}");
        }
    }

    #[test]
    fn words_lose_their_quotes() {
        assert_eq!(words(" --a 'b c'  --d=\"e'\"f '' g\\ h"), ["--a", "b c", "--d=e'f", "", "g h"]);
    }

    #[test]
    fn an_error_names_its_line() {
        assert_eq!(parse("# A=1\n\nname: a\n"), Err("line 3: expected NAME=value".to_owned()));
        assert_eq!(parse("A=1\nB=\"2\nC=3\n"), Err("line 2: unclosed quote".to_owned()));
        for line in ["B=a\\\r\nb", "B=\"a\\\r\nb\"", "# a \\\nB=1", "B=caf\u{fffd}"] {
            assert!(parse(&format!("A=1\n{line}")).unwrap_err().starts_with("line 2"), "{line}");
        }
    }

    #[test]
    fn a_file_has_a_limited_number_of_lines() {
        assert_eq!(parse(&"A=1\n".repeat(LINES_MAX)).unwrap().variables.len(), LINES_MAX);
        assert!(parse(&"A=1\n".repeat(LINES_MAX + 1)).unwrap_err().contains("more than"));
    }
}
