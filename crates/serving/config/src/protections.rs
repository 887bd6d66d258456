//! Rejects a protection that other settings cancel.
//!
//! *Invariants.* Only the settings are consulted, never a file, a store or the data directory. The
//! server and `preflight` therefore reach the same result.
//!
//! *Absent.* Protections that a configuration file leaves out: see `overridden`.

use net::Url;

use super::check::{Invalid, invalid};
use super::flags::find;
use super::keys::key_of;
use super::{CertificateUser, Config, Tls};

/// The TLS settings of the client ports or of the peer ports.
pub(crate) struct Port<'a> {
    /// `client` or `peer`.
    kind: &'static str,
    /// What the names of the flags for files begin with.
    prefix: &'static str,
    tls: &'a Tls,
    /// Whether one of the URLs to listen at uses TLS.
    pub(crate) has_tls: bool,
}

impl Port<'_> {
    /// Whether the port has a CA, which makes its TLS URLs demand certificates.
    pub(crate) fn has_ca(&self) -> bool {
        !self.tls.trusted_ca_file.is_empty()
    }

    fn check(&self) -> Result<(), Invalid> {
        let Self { kind, prefix, tls, has_tls } = *self;
        let uris = &tls.allowed_uris;
        let ca = format!("{prefix}trusted-ca-file");
        let names = [
            ("cn", !tls.allowed_cns.is_empty()),
            ("hostname", !tls.allowed_hostnames.is_empty()),
            ("uri", !uris.is_empty()),
        ];
        let names = names.into_iter().find(|(_, is_set)| *is_set);
        let names = names.map(|(field, _)| format!("{kind}-cert-allowed-{field}"));
        let has_names = names.is_some();
        if let Some(uri) = uris.iter().find(|it| !it.contains(':') || it.contains('*')) {
            let fault = format!("has {uri:?}; list whole URIs, without wildcards");
            return Err(blame(&format!("{kind}-cert-allowed-uri"), &fault));
        }
        let demand = tls.client_cert_auth.then(|| format!("{prefix}client-cert-auth"));
        let revoked = (!tls.crl_file.is_empty()).then(|| format!("{kind}-crl-file"));
        // Beside URLs without TLS, a CA demands nothing. It still verifies outgoing connections.
        let authority = (has_tls && self.has_ca()).then(|| ca.clone());
        let Some(flag) = demand.or(names).or(revoked).or(authority) else { return Ok(()) };
        let cause = if !has_tls {
            format!("--listen-{kind}-urls has no https URL; add one, or remove this setting")
        } else if tls.auto_tls && tls.cert_file.is_empty() && tls.key_file.is_empty() {
            format!(
                "--{prefix}auto-tls checks no certificates; set --{prefix}cert-file and \
                 --{prefix}key-file instead, or remove this setting"
            )
        } else if self.has_ca() || tls.client_cert_auth && has_names && uris.is_empty() {
            // Allowed names make up for the many CAs of the system, unless they are URIs.
            return Ok(());
        } else if tls.client_cert_auth {
            format!("every CA of the system is trusted; set --{ca}")
        } else {
            format!("no certificate is demanded; set --{ca}")
        };
        Err(blame(&flag, &format!("has no effect, because {cause}")))
    }
}

/// Blames a flag, and its key in a configuration file.
fn blame(flag: &str, fault: &str) -> Invalid {
    match find(flag).and_then(key_of) {
        Some(key) => invalid(&[key], format!("--{flag} {fault}")),
        None => {
            // This is the only key that has no flag.
            let key = "client-transport-security.allowed-cn";
            invalid(&[key], format!("{key} {fault}"))
        }
    }
}

impl Config {
    /// Fails if a protection would have no effect in an HTTP proxy, or else in a member. The data
    /// directory can give a process another role than its flags do.
    pub fn check_protections(&self, is_proxy: bool) -> Result<(), String> {
        self.validate_protections(is_proxy).map_err(|invalid| invalid.reason)
    }

    pub(crate) fn validate_protections(&self, is_proxy: bool) -> Result<(), Invalid> {
        if self.client_cert_user == CertificateUser::Uri && !self.client_tls.client_cert_auth {
            let reason = "--client-cert-user=uri needs --client-cert-auth; set that flag too";
            return Err(invalid(&["client-cert-user"], reason));
        }
        self.port(false).check()?;
        let first = |flags: &[(&'static str, bool)]| {
            flags.iter().find(|(_, is_set)| *is_set).map(|(flag, _)| *flag)
        };
        let audit =
            [("audit-policy", !self.audit_policy.is_empty()), ("audit-strict", self.audit_strict)];
        if let Some(flag) = first(&audit).filter(|_| self.audit_log_path.is_empty()) {
            let fault = "has no effect, because there is no audit log; set --audit-log-path";
            return Err(blame(flag, fault));
        }
        if !is_proxy {
            return self.port(true).check();
        }
        // A proxy has no peer port, so it leaves none open.
        let of_members = [
            ("auth-init-password-file", !self.auth_init_password_file.is_empty()),
            ("audit-log-path", !self.audit_log_path.is_empty()),
            ("limits", !self.limits.is_empty()),
            ("backup-to", !self.backup.to.is_empty()),
        ];
        let fault = "has no effect, because this process is an HTTP proxy; move the setting to \
                     the members";
        first(&of_members).map_or(Ok(()), |flag| Err(blame(flag, fault)))
    }

    pub(crate) fn port(&self, is_peer: bool) -> Port<'_> {
        let any_tls = |urls: &[Url]| urls.iter().any(|url| url.scheme().is_tls());
        if is_peer {
            let has_tls = any_tls(&self.listen_peer_urls);
            return Port { kind: "peer", prefix: "peer-", tls: &self.peer_tls, has_tls };
        }
        let has_tls = any_tls(&self.listen_client_urls)
            || any_tls(&self.listen_client_http_urls)
            || any_tls(&self.listen_metrics_urls);
        Port { kind: "client", prefix: "", tls: &self.client_tls, has_tls }
    }
}

#[cfg(test)]
mod tests;
