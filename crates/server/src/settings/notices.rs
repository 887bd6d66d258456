//! Logs what the parser of the configuration has noticed.

use config::Notice;

/// etcd's log message after it has loaded a configuration file.
const LOADED: &str = "loaded server configuration, other configuration command line flags and \
                      environment variables will be ignored if provided";

pub(crate) fn log_notices(notices: &[Notice]) {
    for notice in notices {
        let line = match notice {
            Notice::Used { name, value } => {
                logging::info("recognized and used environment variable")
                    .field("variable-name", name)
                    .field("variable-value", value)
            }
            Notice::Unrecognized(variable) => logging::warn("unrecognized environment variable")
                .field("environment-variable", variable),
            Notice::Special { name, value } => {
                logging::warn("cannot set special environment variable")
                    .field("key", name)
                    .field("value", value)
            }
            Notice::Loaded { path } => logging::info(LOADED).field("path", path),
            Notice::IgnoredKeys { path, keys } => {
                logging::warn("ignoring keys of the configuration file that have no effect")
                    .field("path", path)
                    .field("keys", keys)
            }
            Notice::Info(line) => logging::info(line),
            Notice::Warning(line)
            | Notice::Misspelled { line, .. }
            | Notice::Outdated { line, .. } => logging::warn(line),
        };
        line.emit();
    }
}
