//! The settings that this member reports, so that a diagnosis can compare the members.
//!
//! *Invariants.* Only certificates, public keys, the backup's location, and the rules of the limits
//! and of the audit policy are hashed. A digest of a secret would let its reader test guesses.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Retention, go};
use config::Config;
use diagnosis::settings::{self, setting};
use net::Url;
use proto::quorate::v1::Setting;
use sha2::{Digest as _, Sha256};

use crate::access::audit::Auditor;
use crate::access::auth::Authenticator;
use crate::access::limits::Limits;
use crate::features::backup;
use crate::resources::certificates::Certificates;
use crate::settings::reload::Live;

/// The part of a SHA-256 digest that is shown.
const FINGERPRINT_BYTES: usize = 8;

/// What is kept of the configuration.
pub(crate) struct Settings {
    /// The values that the table of flags does not share as they are.
    fixed: Vec<Setting>,
    /// The flags for trusted CAs, with their paths.
    ca_files: [(&'static str, String); 2],
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Self {
        // A default URL says nothing about where the member is meant to be.
        let urls = |name, urls: &[Url]| {
            let is_set = config.given.contains(name) || config.file_values.contains_key(name);
            let urls = urls.iter().map(Url::to_string).filter(|it| is_set && !it.contains('@'));
            setting(name, Vec::from_iter(urls).join(","))
        };
        let mut fixed = vec![
            urls(settings::PEER_URLS, &config.initial_advertise_peer_urls),
            urls(settings::CLIENT_URLS, &config.advertise_client_urls),
            setting(settings::FORCE_NEW_CLUSTER, config.force_new_cluster),
            setting("auth-token", settings::token_type(&config.auth_token)),
        ];
        // A valid location has no credentials.
        let location = Some(config.backup.to.trim_end_matches('/'));
        let location = location.filter(|_| bucket::Location::parse(&config.backup.to).is_ok());
        fixed.extend(location.map(|it| setting("backup-to", fingerprint(it.as_bytes()))));
        let ca_files = [
            (settings::CLIENT_CAS, config.client_tls.trusted_ca_file.clone()),
            (settings::PEER_CAS, config.peer_tls.trusted_ca_file.clone()),
        ];
        Self { fixed, ca_files }
    }

    /// The settings in effect, including those that are reloaded.
    pub(crate) fn current(
        &self,
        live: &Live,
        certificates: &Certificates,
        auth: &Authenticator,
        (limits, auditor): (Option<&Limits>, Option<&Auditor>),
        backup: Option<&backup::Service>,
    ) -> Vec<Setting> {
        let mut all = self.fixed.clone();
        let rules =
            |text: Option<String>| text.map_or("unset".to_owned(), |it| fingerprint(it.as_bytes()));
        all.push(setting(settings::LIMITS, rules(limits.map(Limits::meaning))));
        all.push(setting(settings::AUDIT_POLICY, rules(auditor.map(Auditor::meaning))));
        let retention = match *live.retention().borrow() {
            Some(Retention::Revisions(count)) => format!("{count} revisions"),
            Some(Retention::Period(period)) => go::format_duration(period),
            None => go::format_duration(Duration::ZERO),
        };
        all.push(setting(settings::RETENTION, retention));
        for (name, file) in &self.ca_files {
            all.push(setting(name, fingerprints(certificates.authorities(file))));
        }
        all.extend(auth.public_key().map(|key| setting(settings::TOKEN_KEY, fingerprint(&key))));
        let keys = backup.and_then(backup::Service::public_keys);
        all.extend(keys.map(|it| setting(settings::BACKUP_KEYS, fingerprints(it))));
        for (name, value) in live.shared_settings() {
            if all.iter().all(|it| it.name != name) {
                all.push(setting(name, settings::comparable(name, &value)));
            }
        }
        all
    }
}

fn fingerprints(all: Vec<impl AsRef<[u8]>>) -> String {
    let sorted = BTreeSet::from_iter(all.into_iter().map(|it| fingerprint(it.as_ref())));
    format!("[{}]", Vec::from_iter(sorted).join(" "))
}

fn fingerprint(public: &[u8]) -> String {
    Sha256::digest(public)[..FINGERPRINT_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}
