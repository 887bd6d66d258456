//! Condenses the evidence lines of a proof into the results section of its page.
//!
//! A test that repeats prints one line per repetition. Many lines that differ only in their numbers
//! become one line with the range of each number. Clauses with debug dumps are dropped. Tables and
//! images are left unchanged.

/// The number of similar lines from which they are merged. Fewer are more useful one by one.
const MERGED_MIN: usize = 5;

/// Formats evidence lines as Markdown. Ordinary lines become list items.
pub(super) fn markdown(evidence: &[String]) -> String {
    let lines: Vec<Line> = evidence.iter().map(|line| Line::parse(line)).collect();
    let (mut out, mut previous) = (String::new(), None);
    for (at, (text, line)) in evidence.iter().zip(&lines).enumerate() {
        let text = if text.is_empty() || text.starts_with(['|', '!']) {
            text.clone()
        } else {
            let is_similar = |other: &&Line| other.texts == line.texts;
            let similar: Vec<&Line> = lines.iter().filter(is_similar).collect();
            if similar.len() < MERGED_MIN {
                format!("- {}", merge(&[line]))
            } else if lines[..at].iter().any(|other| is_similar(&other)) {
                continue;
            } else {
                format!("- {} ({} runs)", merge(&similar), similar.len())
            }
        };
        // Markdown needs an empty line between a list, a table and an image.
        let kind = text.chars().next();
        if previous.is_some() && kind != previous {
            out.push('\n');
        }
        if kind.is_some() {
            out += &text;
            out.push('\n');
        }
        previous = kind;
    }
    out
}

/// An evidence line, split into alternating texts and numbers. It begins and ends with a text.
struct Line {
    texts: Vec<String>,
    numbers: Vec<String>,
}

impl Line {
    fn parse(line: &str) -> Self {
        let clauses: Vec<&str> = line.split("; ").collect();
        let readable = clauses[1..].iter().filter(|clause| !clause.contains('{'));
        let line = readable.fold(clauses[0].to_owned(), |line, clause| line + "; " + clause);
        // A label such as `6QQ: ` names what was measured, so its digits are not a result.
        let (label, rest) = line.split_at(line.find(": ").map_or(0, |at| at + 2));
        let (mut texts, mut numbers, mut text) = (Vec::new(), Vec::new(), label.to_owned());
        for word in rest.split_inclusive(' ') {
            let end = word.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(word.len());
            let number = word[..end].trim_end_matches('.');
            if number.parse::<f64>().is_ok() {
                texts.push(std::mem::replace(&mut text, word[number.len()..].to_owned()));
                numbers.push(number.to_owned());
            } else {
                text += word;
            }
        }
        texts.push(text);
        Self { texts, numbers }
    }
}

/// Joins lines with equal texts into one, with the minimum and maximum of each number.
fn merge(lines: &[&Line]) -> String {
    let value = |number: &str| number.parse::<f64>().unwrap_or_default();
    let mut out = lines[0].texts[0].clone();
    for (at, text) in lines[0].texts[1..].iter().enumerate() {
        let mut numbers: Vec<&str> = lines.iter().map(|line| line.numbers[at].as_str()).collect();
        numbers.sort_by(|a, b| value(a).total_cmp(&value(b)));
        let (min, max) = (numbers[0], numbers[numbers.len() - 1]);
        out += &if min == max { format!("{min}{text}") } else { format!("{min} to {max}{text}") };
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetitions_are_merged_into_ranges() {
        let run = |mix: &str, n: usize| format!("{mix}: 3 members, {n} writes, p99 {n}.5ms");
        let mut evidence: Vec<String> = (8..8 + MERGED_MIN).map(|n| run("5QQ", n)).collect();
        evidence.insert(1, run("6QQ", 1));
        evidence.push(run("6QQ", 2));
        let expected = "- 5QQ: 3 members, 8 to 12 writes, p99 8.5 to 12.5ms (5 runs)\n\
                        - 6QQ: 3 members, 1 writes, p99 1.5ms\n\
                        - 6QQ: 3 members, 2 writes, p99 2.5ms\n";
        assert_eq!(markdown(&evidence), expected);
    }

    #[test]
    fn debug_dumps_are_dropped_and_tables_are_unchanged() {
        let mut evidence = vec!["9 images; cut while {Open: 1, Cut: 8}; none lost".to_owned()];
        evidence.extend((0..MERGED_MIN).map(|n| format!("| {n} |")));
        evidence.extend(["", "", "| a |"].map(str::to_owned));
        let expected = "- 9 images; none lost\n\n| 0 |\n| 1 |\n| 2 |\n| 3 |\n| 4 |\n\n| a |\n";
        assert_eq!(markdown(&evidence), expected);
    }
}
