//! The audit policy: rules that set how much is logged of each operation. The first matching rule
//! applies.
//!
//! *Invariants.* A rule that hides operations matches only if it covers every key that the
//! operation touches. So a client cannot hide access to one key by also touching a harmless key.
//!
//! *Contract.* The field names of Kubernetes' `audit.k8s.io/v1` policy, where they apply here.

use std::collections::BTreeSet;

use base::key::{KeyRange, prefix_end};
use config::rule_file::{Node, RuleError, RuleFile, Users};
use grpc::method::METHODS;
use serde_json::{Value, json};

use super::record::{Access, Name, Record, Source, Target};

/// How much is logged of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    None,
    /// Everything except the request body.
    Metadata,
    /// The metadata and the request body, including values.
    Request,
}

impl Detail {
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Metadata => "Metadata",
            Self::Request => "Request",
        }
    }
}

/// A rule of the policy. An empty list of methods or prefixes matches everything.
#[derive(Debug)]
struct Rule {
    line: usize,
    detail: Detail,
    users: Users,
    /// The matching operations, each as a source and the index of a gRPC method.
    methods: Vec<(Source, usize)>,
    prefixes: Vec<String>,
}

/// The rules in file order. An operation that matches no rule is logged at the `Metadata` level.
#[derive(Debug, Default)]
pub(super) struct Policy(Vec<Rule>);

/// Fails if a member could not start with this policy file. Logs nothing.
pub(crate) fn check_policy(path: &str) -> Result<(), RuleError> {
    Policy::parse(&RuleFile::read(path)?).map(drop)
}

impl Policy {
    /// Reads the policy file and logs any warnings about it.
    pub(super) fn read(path: &str) -> Result<Self, RuleError> {
        let file = RuleFile::read(path)?;
        let policy = Self::parse(&file)?;
        for warning in file.take_warnings() {
            logging::warn("possible mistake in the audit policy").field("detail", &warning).emit();
        }
        Ok(policy)
    }

    fn parse(file: &RuleFile) -> Result<Self, RuleError> {
        // Accept and ignore the header fields of a Kubernetes policy.
        let [nodes, ..] = file.fields(file.root(), ["rules", "apiVersion", "kind", "metadata"])?;
        let mut rules: Vec<Rule> = Vec::new();
        for node in nodes.map_or(&[][..], Node::items) {
            let Some(rule) = Rule::parse(file, node)? else { continue };
            if let Some(earlier) = rules.iter().find(|earlier| earlier.shadows(&rule)) {
                let line = earlier.line;
                file.warn(node, format!("this rule never applies: move it above line {line}"));
            }
            rules.push(rule);
        }
        Ok(Self(rules))
    }

    /// A text that is equal for equal rules, however their files are laid out.
    pub(super) fn meaning(&self) -> String {
        let rules = self.0.iter().map(|it| {
            let methods =
                it.methods.iter().map(|(source, at)| format!("{source:?}{}", METHODS[*at].path));
            let (users, prefixes) =
                (BTreeSet::from_iter(it.users.names()), BTreeSet::from_iter(&it.prefixes));
            json!([it.detail.text(), users, BTreeSet::from_iter(methods), prefixes])
        });
        Value::from_iter(rules).to_string()
    }

    pub(super) fn detail(&self, record: &Record) -> Detail {
        self.detail_of(&record.user, record.name, &record.accesses)
    }

    fn detail_of(&self, user: &str, name: Name, accesses: &[Access]) -> Detail {
        let rule = self.0.iter().find(|rule| rule.matches(user, name, accesses));
        rule.map_or(Detail::Metadata, |rule| rule.detail)
    }
}

impl Rule {
    /// Parses a rule. Returns `None` for a rule that can never match.
    fn parse(file: &RuleFile, node: &Node) -> Result<Option<Self>, RuleError> {
        let [level, users, methods, prefixes] =
            file.fields(node, ["level", "users", "methods", "keyPrefixes"])?;
        let levels = "expected None, Metadata or Request";
        let level =
            level.ok_or_else(|| file.message(node, format!("the rule has no level; {levels}")))?;
        let text = file.text(level)?;
        let details = [Detail::None, Detail::Metadata, Detail::Request];
        let detail = details.into_iter().find(|detail| detail.text() == text);
        let detail = detail
            .ok_or_else(|| file.message(level, format!("unknown level {text:?}; {levels}")))?;
        // Commenting out the last user of a rule must not extend the rule to all users.
        if let Some(list) =
            [users, methods, prefixes].into_iter().flatten().find(|it| it.is_empty())
        {
            file.warn(list, "this list has no entries, so its rule never applies");
            return Ok(None);
        }
        for list in [users, methods, prefixes].into_iter().flatten() {
            if list.items().is_empty() {
                file.warn(list, "[] matches everything: list the entries, or remove the key");
            }
        }
        let users = match users.filter(|list| !list.items().is_empty()) {
            Some(list) => file.users(list)?,
            None => Users::all(),
        };
        let mut numbers = Vec::new();
        for pattern in methods.map_or(&[][..], Node::items) {
            let (text, before) = (file.text(pattern)?, numbers.len());
            numbers.extend(all_methods().filter(|method| matches(text, *method)));
            if numbers.len() == before {
                let why = format!("unknown method {text:?}; use a form like Put, KV/Put or KV/*");
                return Err(file.message(pattern, why));
            }
        }
        let prefixes = prefixes.map_or(&[][..], Node::items).iter().map(|node| file.prefix(node));
        let prefixes = prefixes.collect::<Result<_, _>>()?;
        Ok(Some(Self { line: node.line(), detail, users, methods: numbers, prefixes }))
    }

    /// Whether this rule matches every operation that the `later` rule matches.
    fn shadows(&self, later: &Self) -> bool {
        let has_method = |method| self.methods.is_empty() || self.methods.contains(&method);
        let is_later_method =
            |method: &(Source, usize)| later.methods.is_empty() || later.methods.contains(method);
        let has_prefix = |prefix: &String| self.prefixes.iter().any(|own| prefix.starts_with(own));
        // A `None` rule matches only if all keys are under its prefixes. Other rules need just one
        // key.
        let has_keys = self.prefixes.is_empty()
            || !later.prefixes.is_empty()
                && later.prefixes.iter().all(has_prefix)
                && (self.detail != Detail::None || later.detail == Detail::None);
        later.users.names().all(|user| self.users.contains(user))
            && all_methods().filter(is_later_method).all(has_method)
            && has_keys
    }

    fn matches(&self, user: &str, name: Name, accesses: &[Access]) -> bool {
        self.users.contains(user)
            && (self.methods.is_empty()
                || self.methods.contains(&(name.source, name.method as usize)))
            && (self.prefixes.is_empty() || self.matches_keys(accesses))
    }

    /// Whether the accessed keys match the rule's prefixes. The lease of a put is ignored, because
    /// the put changes no other key of that lease.
    fn matches_keys(&self, accesses: &[Access]) -> bool {
        let ranges = accesses.iter().filter_map(|access| match &access.what {
            Target::Keys(key, end) => Some((&**key, &**end)),
            Target::Lease(_) => None,
        });
        let mut ranges = ranges.peekable();
        let under = |test: fn(&str, &[u8], &[u8]) -> bool| {
            move |(key, end)| self.prefixes.iter().any(|prefix| test(prefix, key, end))
        };
        match self.detail {
            Detail::None => ranges.peek().is_some() && ranges.all(under(covers)),
            _ => ranges.any(under(overlaps)),
        }
    }
}

fn all_methods() -> impl Iterator<Item = (Source, usize)> {
    Source::ALL
        .into_iter()
        .flat_map(|source| (0..METHODS.len()).map(move |number| (source, number)))
}

/// Whether a pattern matches a method. The forms are `Put`, `KV/Put`, `v2/Put` and `KV/*`.
fn matches(pattern: &str, (source, method): (Source, usize)) -> bool {
    let info = &METHODS[method];
    let (service, name) = match pattern.rsplit_once('/') {
        Some((service, name)) => (Some(service.trim_start_matches('/')), name),
        None => (None, pattern),
    };
    let is_service = service.is_none_or(|wanted| {
        let short = info.service.rsplit('.').next().unwrap_or_default();
        [info.service, short, source.service().unwrap_or(short)]
            .iter()
            .any(|known| known.eq_ignore_ascii_case(wanted))
    });
    is_service && (name == "*" || name.eq_ignore_ascii_case(info.name))
}

/// Whether every key in the range starts with the prefix.
fn covers(prefix: &str, key: &[u8], end: &[u8]) -> bool {
    let prefix = prefix.as_bytes();
    // The range end must have the prefix too, or be the first key after all keys with the prefix.
    let is_last = |end: &[u8]| end.starts_with(prefix) || end == prefix_end(prefix);
    prefix.is_empty() || key.starts_with(prefix) && (end.is_empty() || is_last(end))
}

/// Whether the range can contain a key that starts with the prefix.
fn overlaps(prefix: &str, key: &[u8], end: &[u8]) -> bool {
    let prefix = prefix.as_bytes();
    key.starts_with(prefix) || KeyRange::new(key, end).contains(prefix)
}

#[cfg(test)]
mod tests {
    use grpc::method::Method;
    use store::auth::Right;

    use super::*;

    fn keys(key: &str, end: &str) -> Access {
        let what = Target::Keys(key.as_bytes().into(), end.as_bytes().into());
        Access { right: Right::Read, what }
    }

    fn v3(method: Method) -> Name {
        Name { source: Source::V3, method }
    }

    #[test]
    fn a_method_can_be_named_as_in_the_log() {
        let (policy, _) = parse("rules: [{level: None, methods: [v2/Put, KV/Range]}]").unwrap();
        let is_hidden = |name| policy.detail_of("", name, &[]) == Detail::None;
        let v2 = |method| Name { source: Source::V2, method };
        assert!(is_hidden(v2(Method::Put)) && is_hidden(v2(Method::Range)));
        assert!(!is_hidden(v3(Method::Put)));
    }

    fn parse(text: &str) -> Result<(Policy, Vec<String>), RuleError> {
        let file = RuleFile::parse("policy", text)?;
        Ok((Policy::parse(&file)?, file.take_warnings()))
    }

    #[test]
    fn the_first_rule_that_fits_decides() {
        let (policy, warnings) = parse(
            "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:
            - {level: None, users: [probe], methods: [kv/range, Maintenance/*]}
            - {level: None, keyPrefixes: [/noise/]}
            - {level: Metadata, keyPrefixes: [/secrets/]}
            - {level: Request, users: ['*'], methods: [Put, Txn, Range]}",
        )
        .unwrap();
        assert_eq!(warnings, [""; 0]);
        let detail =
            |user: &str, method, accesses: &[Access]| policy.detail_of(user, v3(method), accesses);
        let lease = Access { right: Right::Write, what: Target::Lease(7) };
        assert_eq!(detail("", Method::Put, &[keys("/noise/a", ""), lease.clone()]), Detail::None);
        assert_eq!(detail("ann", Method::LeaseRevoke, &[lease]), Detail::Metadata);
        assert_eq!(detail("probe", Method::Range, &[keys("a", "")]), Detail::None);
        assert_eq!(detail("probe", Method::Status, &[]), Detail::None);
        assert_eq!(detail("ann", Method::Range, &[keys("a", "")]), Detail::Request);
        assert_eq!(detail("ann", Method::Range, &[keys("/noise/", "/noise0")]), Detail::None);
        assert_eq!(detail("ann", Method::Range, &[keys("/noise/", "/noise1")]), Detail::Request);
        assert_eq!(detail("ann", Method::Range, &[keys("/noise/", "\0")]), Detail::Metadata);
        let both = [keys("/noise/a", ""), keys("/secrets/a", "")];
        assert_eq!(
            detail("ann", Method::Txn, &both),
            Detail::Metadata,
            "a harmless key does not hide the other key"
        );
        assert_eq!(detail("ann", Method::Range, &[keys("/", "0")]), Detail::Metadata);
        assert_eq!(detail("ann", Method::Compact, &[]), Detail::Metadata);
    }

    #[test]
    fn an_invalid_policy_is_refused_with_the_reason() {
        for (text, part) in [
            ("rules:\n- level: RequestResponse", "policy:2: unknown level \"RequestResponse\""),
            ("rules:\n- level: None\n  verbs: [get]", "policy:3: unknown key \"verbs\""),
            ("rules: [{level: None, methods: [Get]}]", "policy:1: unknown method \"Get\""),
            ("rules: [{users: [a]}]", "policy:1: the rule has no level"),
        ] {
            let why = parse(text).unwrap_err().to_string();
            assert!(why.starts_with(part), "{why}");
        }
    }

    #[test]
    fn rules_without_effect_are_reported() {
        for (text, expected) in [
            ("rules:\n# - level: None\n", None),
            ("rules:\n- {level: Request, users: []}", Some("matches everything")),
            ("rules:\n- level: None\n  users:\n  # - a\n", Some("has no entries")),
            (
                "rules:\n- {level: Metadata, users: ['*']}\n- {level: None, users: [a]}",
                Some("line 2"),
            ),
            ("rules:\n- {level: Request, users: [a]}\n- {level: None, users: ['*']}", None),
            ("rules:\n- {level: None, keyPrefixes: [/a/*]}", Some("write \"/a/\"")),
        ] {
            let (policy, warnings) = parse(text).unwrap();
            assert_eq!(warnings.len(), usize::from(expected.is_some()), "{text}: {warnings:?}");
            assert!(expected.is_none_or(|part| warnings[0].contains(part)), "{warnings:?}");
            assert_ne!(policy.detail_of("a", v3(Method::Put), &[keys("/a/b", "")]), Detail::None);
        }
    }
}
