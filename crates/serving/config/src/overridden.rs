//! Warns of security settings in flags and variables that a configuration file overrides.
//!
//! As in etcd, the file wins. A port can thus be less protected than its command line says.

use super::Config;
use super::flags::{FLAGS, Flag, Group, variable};
use super::keys::key_of;
use super::parse::Notice;
use super::removed::REMOVED;

/// A warning for each security setting that would have changed `config`, which is from the file.
/// `arguments` has the names and values of the flags. The warnings show no values.
pub(crate) fn security_warnings(
    config: &Config,
    arguments: &[(&str, &str)],
    environment: &[(String, String)],
) -> Vec<Notice> {
    let current = FLAGS.iter().map(|flag| (flag.name, flag));
    let old = REMOVED.iter().filter_map(|old| Some((old.name, old.replacement()?)));
    let mut warnings = Vec::new();
    for (name, flag) in current.chain(old) {
        if !matches!(flag.group, Group::Security | Group::Auth) {
            continue;
        }
        let (variable, path) = (variable(name), &config.config_file);
        let argument = arguments.iter().rfind(|(given, _)| *given == name);
        let inherited = environment.iter().find(|(given, _)| *given == variable);
        let (source, value) = match (argument, inherited) {
            (Some((_, value)), _) => (format!("--{name}"), *value),
            (None, Some((_, value))) if !value.is_empty() => (variable, value.as_str()),
            _ => continue,
        };
        if has_value(config, flag, value) {
            continue;
        }
        let remedy = match key_of(flag) {
            Some(key) => format!("set the key `{key}` in {path}"),
            None => format!("a file has no key for it, so replace {path} with flags"),
        };
        warnings.push(Notice::Warning(format!(
            "{source} is ignored, because there is a configuration file; {remedy}"
        )));
    }
    warnings
}

/// Whether setting `flag` to `value` would leave `config` as it is.
fn has_value(config: &Config, flag: &Flag, value: &str) -> bool {
    let mut changed = config.clone();
    flag.set(&mut changed, value).is_ok() && changed.changed_flags(config).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Outcome, from_command_line};

    #[test]
    fn only_security_settings_that_the_file_changes_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("c.yml");
        let text =
            "client-transport-security: {cert-file: c, key-file: k, client-cert-auth: false}";
        std::fs::write(&path, text).unwrap();
        let flags = "--name=a --cert-file=c --key-file other --client-cert-auth --auto-tls=false \
                     --client-crl-file=r --auth-token=jwt,priv-key=secret --config-file";
        let mut arguments: Vec<_> = flags.split(' ').map(str::to_owned).collect();
        arguments.push(path.display().to_string());
        let environment = [("ETCD_PEER_CLIENT_CERT_AUTH", "true"), ("ETCD_TRUSTED_CA_FILE", "")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let Ok(Outcome::Serve(_, notices)) = from_command_line(&arguments, &environment) else {
            panic!("refused");
        };
        let expected = [
            ("--key-file ", "`client-transport-security.key-file`"),
            ("--client-cert-auth ", "`client-transport-security.client-cert-auth`"),
            ("--client-crl-file ", "has no key"),
            ("ETCD_PEER_CLIENT_CERT_AUTH ", "`peer-transport-security.client-cert-auth`"),
            ("--auth-token ", "`auth-token`"),
        ];
        assert_eq!(notices.len(), 1 + expected.len(), "{notices:?}");
        for (notice, (source, remedy)) in notices[1..].iter().zip(expected) {
            let Notice::Warning(line) = notice else { panic!("{notice:?}") };
            assert!(line.starts_with(source) && line.contains(remedy), "{line}");
            assert!(!line.contains("secret"), "{line}");
        }
    }
}
