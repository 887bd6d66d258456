//! Shows stored values to a person, for `history`, the previews, `backup diff` and `backup get`.
//!
//! *Invariants.* Without `--show-secrets`, no byte of a secret is shown, in whatever form it is
//! stored.
//!
//! *Absent.* `-w json` and `--hex`, with which a command prints the stored bytes.

use std::borrow::Cow;

use cli::flag::{Flag, Values};

use super::diff;
use super::kubernetes::Object;

/// One of the two flags that a command needs for a [`Printer`].
pub const SHOW_MANAGED_FIELDS: Flag =
    Flag::bool("show-managed-fields", "Show the managedFields of Kubernetes objects");
/// The other of those flags.
pub const SHOW_SECRETS: Flag =
    Flag::bool("show-secrets", "Show Kubernetes Secrets, and values in a directory named secrets");

const HIDDEN: &str = "(a secret; --show-secrets shows it)";

/// Kubernetes stores Secrets in the directory `secrets`, below a prefix that differs between
/// distributions. The console's `isSecret` has the same rule.
pub(super) fn is_secret(key: &[u8]) -> bool {
    key.rsplit(|byte| *byte == b'/').skip(1).any(|directory| directory == b"secrets")
}

/// Shows Kubernetes objects as YAML, and hides secrets.
#[derive(Clone, Copy, Default)]
pub struct Printer {
    shows_managed_fields: bool,
    shows_secrets: bool,
}

impl Printer {
    /// Reads [`SHOW_MANAGED_FIELDS`] and [`SHOW_SECRETS`].
    pub fn of(values: &Values) -> Printer {
        Printer {
            shows_managed_fields: values.bool(SHOW_MANAGED_FIELDS.name),
            shows_secrets: values.bool(SHOW_SECRETS.name),
        }
    }

    /// The lines in which two values of `key` differ, in the most readable form that shows a
    /// difference. `None` stands for an absent key.
    pub fn difference(self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> String {
        let objects = [old, new].map(|value| value.and_then(Object::decode));
        if old != new && self.hides(key, &objects) {
            return format!("{HIDDEN}\n");
        }
        for is_folded in [!self.shows_managed_fields, false] {
            let [before, after] = objects
                .each_ref()
                .map(|object| Some(object.as_ref()?.yaml(is_folded).into_bytes()));
            let (before, after) = (before.as_deref().or(old), after.as_deref().or(new));
            if before != after {
                return diff::render(before, after);
            }
        }
        diff::render(old, new)
    }

    /// The readable form of one value. The caller escapes it for the terminal.
    pub fn value<'v>(self, key: &[u8], value: &'v [u8]) -> Cow<'v, [u8]> {
        match [Object::decode(value)] {
            objects if self.hides(key, &objects) => HIDDEN.as_bytes().into(),
            [Some(object)] => object
                .yaml(!self.shows_managed_fields)
                .trim_end_matches('\n')
                .as_bytes()
                .to_vec()
                .into(),
            [None] => value.into(),
        }
    }

    fn hides(self, key: &[u8], objects: &[Option<Object>]) -> bool {
        !self.shows_secrets && (is_secret(key) || objects.iter().flatten().any(Object::is_secret))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = br#"{"apiVersion":"v1","kind":"Secret","metadata":{},"data":"hunter2"}"#;

    #[test]
    fn a_secret_is_hidden_by_its_kind_or_its_key_on_either_side() {
        let showing = Printer { shows_secrets: true, ..Printer::default() };
        for (key, value) in [(&b"/k"[..], SECRET), (b"/registry/secrets/a/b", b"hunter2")] {
            for (old, new) in [(Some(value), None), (None, Some(value)), (Some(value), Some(b"x"))]
            {
                assert_eq!(Printer::default().difference(key, old, new), format!("{HIDDEN}\n"));
                assert!(showing.difference(key, old, new).contains("hunter2"));
            }
            assert_eq!(Printer::default().value(key, value), HIDDEN.as_bytes());
        }
        assert!(showing.value(b"/k", SECRET).starts_with(b"apiVersion: v1\ndata: hunter2\n"));
    }
}
