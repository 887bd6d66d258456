//! Chooses the settings that a new member takes from the files of the existing members.

use std::collections::{BTreeMap, BTreeSet};

use config::Config;
use serde_json::Value;

use crate::authority::MEMBER_NAME;

/// Keys that are never copied: an order for one start, and secrets, because all users of a machine
/// can read the new file.
const NEVER_COPIED: [&str; 3] = ["force-new-cluster", "auto-join-password", "discovery-config"];

/// The settings of a configuration file. A key in a section has the form `section.key`.
#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) values: BTreeMap<String, Value>,
    /// The keys of existing members that were not copied.
    pub(crate) skipped: BTreeSet<String>,
}

impl Settings {
    /// The secure defaults, and the settings on which all `existing` members agree.
    pub(crate) fn of(existing: &[Config]) -> Self {
        let defaults = [
            ("client-transport-security.client-cert-auth", true.into()),
            ("peer-transport-security.client-cert-auth", true.into()),
            ("peer-transport-security.allowed-cn", vec![MEMBER_NAME].into()),
        ];
        let values = defaults.map(|(key, value)| (key.to_owned(), value)).into();
        let mut this = Self { values, skipped: BTreeSet::new() };
        if existing.is_empty() {
            this.values.insert("auto-join".to_owned(), true.into());
        }
        for (key, value) in existing.iter().flat_map(|config| &config.file_values) {
            let is_shared = match existing {
                [only] => !names_member(value, only),
                _ => existing.iter().all(|config| config.file_values.get(key) == Some(value)),
            };
            let is_restore = key.starts_with("restore-");
            if is_shared && !is_restore && !key.split('.').any(|name| NEVER_COPIED.contains(&name))
            {
                this.values.insert(key.clone(), value.clone());
            } else {
                this.skipped.insert(key.clone());
            }
        }
        this
    }

    /// Whether the member joins without `member add`.
    pub(crate) fn joins_by_itself(&self) -> bool {
        self.values.get("auto-join") == Some(&Value::Bool(true))
    }
}

/// Whether a value has the name or the host of a member, and so does not suit another one.
fn names_member(value: &Value, member: &Config) -> bool {
    let words = |text: &str| format!(" {} ", text.replace(|it: char| !it.is_alphanumeric(), " "));
    let hosts = member.advertise_client_urls.iter().map(net::Url::host);
    let text = words(&value.to_string());
    hosts.chain([member.name.as_str()]).any(|own| text.contains(&words(own)))
}
