//! Parses the file that `--limits` names.

use std::collections::{BTreeMap, BTreeSet};

use config::rule_file::{Node, RuleError, RuleFile, Users};
use serde_json::json;

use super::rate::Rates;

/// The unit letters of Kubernetes quantities. Each unit is 1,000 or 1,024 times the previous unit.
const UNITS: &str = "kmgtp";

/// A number of keys, and the total bytes of those keys and their values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) keys: i64,
    pub(super) bytes: i64,
}

/// The rules in the limits file.
#[derive(Debug, Default)]
pub(super) struct Rules {
    users: Vec<UserRule>,
    /// The storage limit of each prefix.
    pub(super) prefixes: BTreeMap<String, Amount>,
}

#[derive(Debug)]
struct UserRule {
    line: usize,
    users: Users,
    rates: Rates,
}

/// Fails if a member could not start with this limits file. Logs nothing.
pub(crate) fn check_file(path: &str) -> Result<(), RuleError> {
    Rules::parse(&RuleFile::read(path)?).map(drop)
}

impl Rules {
    /// Reads the limits file and logs any warnings about it.
    pub(super) fn read(path: &str) -> Result<Self, RuleError> {
        let file = RuleFile::read(path)?;
        let rules = Self::parse(&file)?;
        for warning in file.take_warnings() {
            logging::warn("possible mistake in the limits file").field("detail", &warning).emit();
        }
        Ok(rules)
    }

    /// A text that is equal for equal rules, however their files are laid out.
    pub(super) fn meaning(&self) -> String {
        let users = self
            .users
            .iter()
            .map(|it| (BTreeSet::from_iter(it.users.names()), it.rates.requests, it.rates.bytes));
        let prefixes = self.prefixes.iter().map(|(prefix, it)| (prefix, it.keys, it.bytes));
        json!([Vec::from_iter(users), Vec::from_iter(prefixes)]).to_string()
    }

    fn parse(file: &RuleFile) -> Result<Self, RuleError> {
        let [users, prefixes] = file.fields(file.root(), ["users", "prefixes"])?;
        let mut rules = Self::default();
        for node in users.map_or(&[][..], Node::items) {
            rules.add_users(file, node)?;
        }
        for node in prefixes.map_or(&[][..], Node::items) {
            rules.add_prefix(file, node)?;
        }
        if rules.users.is_empty() && rules.prefixes.is_empty() {
            file.warn(file.root(), "the file has no rules, so nothing is limited");
        }
        Ok(rules)
    }

    fn add_users(&mut self, file: &RuleFile, node: &Node) -> Result<(), RuleError> {
        let [list, requests, bytes] =
            file.fields(node, ["users", "requestsPerSecond", "bytesPerSecond"])?;
        let list = list.ok_or_else(|| file.message(node, "the rule needs \"users\""))?;
        let users = file.users(list)?;
        if list.items().is_empty() {
            file.warn(list, "this list has no entries, so its rule never applies");
        }
        for name in users.names() {
            if let Some(UserRule { line, .. }) = self.rule_of(name) {
                let why = format!("the rule in line {line} comes first, and applies instead");
                file.warn(list, format!("this rule never applies to {name:?}: {why}"));
            }
        }
        let rate = |node: Option<&Node>| match (quantity(file, node)?, node) {
            (Some(0.0), Some(node)) => {
                Err(file.message(node, "a rate must be above 0: omit it for no limit"))
            }
            (rate, _) => Ok(rate.unwrap_or(0.0)),
        };
        let rates = Rates { requests: rate(requests)?, bytes: rate(bytes)? };
        self.users.push(UserRule { line: node.line(), users, rates });
        Ok(())
    }

    fn add_prefix(&mut self, file: &RuleFile, node: &Node) -> Result<(), RuleError> {
        let [prefix, keys, bytes] = file.fields(node, ["prefix", "keys", "bytes"])?;
        let prefix = prefix.ok_or_else(|| file.message(node, "the rule needs \"prefix\""))?;
        let prefix = file.prefix(prefix)?;
        // The cast saturates at `i64::MAX`, which also means no limit.
        let most = |node| quantity(file, node).map(|it| it.map_or(i64::MAX, |it| it as i64));
        let mut limit = Amount { keys: most(keys)?, bytes: most(bytes)? };
        if limit.keys == i64::MAX && limit.bytes == i64::MAX {
            file.warn(node, format!("the prefix {prefix:?} has no limit: set keys or bytes"));
        }
        if let Some(Amount { keys, bytes }) = self.prefixes.get(&prefix) {
            file.warn(
                node,
                format!("the prefix {prefix:?} is given twice: the lower limits apply"),
            );
            limit = Amount { keys: limit.keys.min(*keys), bytes: limit.bytes.min(*bytes) };
        }
        self.prefixes.insert(prefix, limit);
        Ok(())
    }

    fn rule_of(&self, user: &str) -> Option<&UserRule> {
        self.users.iter().find(|rule| rule.users.contains(user))
    }

    /// The rates of the first rule that matches the user, or `None` if the user is unlimited.
    pub(super) fn rates(&self, user: &str) -> Option<Rates> {
        self.rule_of(user).map(|rule| rule.rates).filter(|rates| *rates != Rates::default())
    }
}

/// Parses a number with an optional Kubernetes-style unit, such as `10Mi`. Returns `None` if the
/// value is missing.
fn quantity(file: &RuleFile, node: Option<&Node>) -> Result<Option<f64>, RuleError> {
    let Some(node) = node.filter(|node| !node.is_empty()) else { return Ok(None) };
    let text = file.text(node)?;
    let why = || format!("invalid quantity {text:?}; use a form like 500, 2k or 10Mi");
    parse_quantity(text).map(Some).ok_or_else(|| file.message(node, why()))
}

fn parse_quantity(text: &str) -> Option<f64> {
    let text = text.trim();
    if let Some(digits) = text.strip_prefix("0x") {
        return u64::from_str_radix(digits, 16).ok().map(|number| number as f64);
    }
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let factor = match text[digits.len()..].trim_end_matches(['B', 'b']) {
        "" => 1.0,
        // In Kubernetes, `m` means a thousandth, so reject it rather than read it as mega.
        "m" => return None,
        unit => {
            let (unit, base) = unit.strip_suffix('i').map_or((unit, 1e3), |unit| (unit, 1024_f64));
            let mut powers = UNITS.chars().zip(1..);
            base.powi(powers.find(|(name, _)| unit.eq_ignore_ascii_case(&name.to_string()))?.1)
        }
    };
    let number = digits.trim().replace('_', "").parse::<f64>().ok()? * factor;
    (number.is_finite() && number >= 0.0).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<(Rules, Vec<String>), RuleError> {
        let file = RuleFile::parse("limits", text)?;
        Ok((Rules::parse(&file)?, file.take_warnings()))
    }

    #[test]
    fn the_first_rule_that_names_a_user_decides() {
        let (rules, warnings) = parse(
            "users:
            - {users: [root]}
            - {users: [a, 007], requestsPerSecond: 10, bytesPerSecond: 1.5Mi}
            - {users: ['*'], requestsPerSecond: 2k}\nprefixes:
            - {prefix: /a/, keys: 0}
            - {prefix: /b/, bytes: 1TiB, keys: 100_000}",
        )
        .unwrap();
        assert_eq!(warnings, [""; 0]);
        assert_eq!(rules.rates("root"), None);
        assert_eq!(rules.rates("007"), Some(Rates { requests: 10.0, bytes: 1_572_864.0 }));
        assert_eq!(rules.rates(""), Some(Rates { requests: 2_000.0, bytes: 0.0 }));
        let limits: Vec<_> = rules.prefixes.values().map(|it| (it.keys, it.bytes)).collect();
        assert_eq!(limits, [(0, i64::MAX), (100_000, 1 << 40)]);
    }

    #[test]
    fn an_invalid_file_is_refused_with_the_line_and_the_reason() {
        for (text, part) in [
            ("users:\n- {users: [a], requestsPerSecond: many}", "2: invalid quantity \"many\""),
            ("users:\n- {users: [a], requestsPerSecond: 0}", "2: a rate must be above 0"),
            ("users:\n- users: [a]\n  requests: 1", "3: unknown key \"requests\""),
            ("prefixes: [{prefix: a, bytes: 10m}]", "1: invalid quantity \"10m\""),
            ("prefixes: [{prefix: a, keys: -1}]", "1: invalid quantity \"-1\""),
            ("prefixes: [{keys: 1}]", "1: the rule needs \"prefix\""),
            ("[]", "1: expected keys: users, prefixes"),
        ] {
            let why = parse(text).unwrap_err().to_string();
            assert!(why.starts_with(&format!("limits:{part}")), "{why}");
        }
    }

    #[test]
    fn rules_without_effect_are_reported() {
        for (text, part) in [
            ("", "1: the file has no rules"),
            ("users:\n# - {users: [a]}\nprefixes:\n", "1: the file has no rules"),
            ("users:\n- users: ['*']\n- users: [a]", "3: this rule never applies to \"a\""),
            ("users:\n- users: [team-*]", "2: \"team-*\" names one user"),
            (
                "prefixes:\n- {prefix: /a/, keys: 1}\n- {prefix: /a/, keys: 2}",
                "3: the prefix \"/a/\" is given twice",
            ),
            ("prefixes:\n- {prefix: /a/*, keys: 1}", "2: the prefix \"/a/*\" matches only"),
            ("prefixes:\n- {prefix: /a/, keys: }", "2: the prefix \"/a/\" has no limit"),
        ] {
            let (_, warnings) = parse(text).unwrap();
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].starts_with(&format!("limits:{part}")), "{warnings:?}");
        }
    }
}
