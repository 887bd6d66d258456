//! Shows the lines in which two values differ.
//!
//! A line starts with `+`, `-` or a space. Then follows a space and the line as it is, or a
//! backslash and the line in quotes, if it has invisible characters or ends with white space.

use std::time::{Duration, Instant};

use similar::ChangeTag;
use similar::algorithms::{Capture, Compact, Replace, myers};

use super::text;

/// The number of unchanged lines around a change.
const CONTEXT_LINES: usize = 3;
/// After this time, the search for the shortest diff settles for a longer one.
const SEARCH_TIME: Duration = Duration::from_secs(1);

/// Describes the change from `old` to `new`. `None` stands for an absent key.
pub(super) fn render(old: Option<&[u8]>, new: Option<&[u8]>) -> String {
    if old == new {
        return "(the value is unchanged)\n".to_owned();
    }
    let size = |value: Option<&[u8]>| text::count(value.map_or(0, <[u8]>::len) as i64, "byte");
    let (mut out, mut old_lines, mut new_lines) = match (lines(old), lines(new)) {
        (Some(old), Some(new)) => (String::new(), old, new),
        (None, Some(_)) if new.is_none() => return format!("(binary value of {})\n", size(old)),
        (None, Some(new)) => (format!("(replaces a binary value of {})\n", size(old)), vec![], new),
        (_, None) => {
            let before = old.map(|old| format!(", before {}", old.len())).unwrap_or_default();
            return format!("(binary value of {}{before})\n", size(new));
        }
    };
    // A final line feed is shown, as an empty line, only if it was added or removed.
    if [&old_lines, &new_lines].iter().all(|all| all.last().is_none_or(|last| last.is_empty())) {
        new_lines.pop();
        old_lines.pop();
    }
    let deadline = Some(Instant::now() + SEARCH_TIME);
    // Naming the algorithm as a value would compile all of the library's algorithms.
    let mut steps = Compact::new(Replace::new(Capture::new()), &old_lines, &new_lines);
    let (old, new) = (0..old_lines.len(), 0..new_lines.len());
    let Ok(()) = myers::diff_deadline(&mut steps, &old_lines, old, &new_lines, new, deadline);
    let steps = steps.into_inner().into_inner().into_ops();
    for group in similar::group_diff_ops(steps, CONTEXT_LINES) {
        if let Some(first) = group.first().filter(|first| first.new_range().start > 0) {
            out += &format!("@ line {}\n", first.new_range().start + 1);
        }
        for change in group.iter().flat_map(|step| step.iter_changes(&old_lines, &new_lines)) {
            out += &line(change.tag(), change.value());
        }
    }
    out
}

/// Splits a value into lines, unless it is binary.
fn lines(value: Option<&[u8]>) -> Option<Vec<&str>> {
    let Some(value) = value else { return Some(Vec::new()) };
    let text = std::str::from_utf8(value).ok().filter(|text| !text.contains('\0'))?;
    Some(text.split('\n').collect())
}

fn line(tag: ChangeTag, line: &str) -> String {
    let sign = match tag {
        ChangeTag::Equal => ' ',
        ChangeTag::Delete => '-',
        ChangeTag::Insert => '+',
    };
    let is_visible = line.split('\t').all(|part| text::plain(part.as_bytes()).is_some());
    if is_visible && !line.ends_with([' ', '\t']) {
        format!("{sign} {line}\n")
    } else {
        format!("{sign}\\{}\n", text::quote(line.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    fn render(old: Option<&[u8]>, new: &[u8]) -> String {
        super::render(old, Some(new))
    }

    #[test]
    fn a_deleted_value_is_shown_as_removed_lines() {
        assert_eq!(super::render(Some(b"a\nb\n"), None), "- a\n- b\n");
        assert_eq!(super::render(Some(b"\xff"), None), "(binary value of 1 byte)\n");
    }

    #[test]
    fn only_the_lines_near_a_change_are_shown() {
        let diff = render(Some(b"1\n2\n3\n4\n5\n6\n"), b"1\n2\n3\n4\n5\nsix\n");
        assert_eq!(diff, "@ line 3\n  3\n  4\n  5\n- 6\n+ six\n");
        assert_eq!(render(None, b"a\n\tb\n"), "+ a\n+ \tb\n");
    }

    #[test]
    fn invisible_changes_are_visible() {
        assert_eq!(render(Some(b"a"), b"a\r"), "- a\n+\\\"a\\r\"\n");
        assert_eq!(render(Some(b"a"), b"a "), "- a\n+\\\"a \"\n");
        assert_eq!(render(Some(b"a"), b"a\n"), "  a\n+ \n");
        assert_eq!(render(Some(b"a"), b"a"), "(the value is unchanged)\n");
    }

    #[test]
    fn binary_values_are_shown_by_size() {
        assert_eq!(render(Some(b"a"), b"k8s\0"), "(binary value of 4 bytes, before 1)\n");
        assert_eq!(render(Some(b"\xff"), b"a"), "(replaces a binary value of 1 byte)\n+ a\n");
    }
}
