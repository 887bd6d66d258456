//! Parses the URL of a backup's location.
//!
//! *Invariants.* A [`Location`] contains no credential, and a [`LocationError`] repeats no part of
//! the input that could be one.

use std::net::{Ipv4Addr, Ipv6Addr};

use base::percent;

/// The kind of an object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    S3,
    Google,
    Azure,
}

impl Service {
    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Google => "gs",
            Self::Azure => "az",
        }
    }

    fn options(self) -> &'static [&'static str] {
        match self {
            Self::S3 => &["endpoint", "region", "ca-file", "virtual-hosted", "checksum"],
            Self::Google => &["endpoint", "ca-file"],
            Self::Azure => &["endpoint", "account", "ca-file"],
        }
    }
}

/// The options in the query of the URL. They override the environment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Options {
    pub(crate) endpoint: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) account: Option<String>,
    pub(crate) ca_file: Option<String>,
    pub(crate) is_virtual_hosted: Option<bool>,
    pub(crate) has_checksum: Option<bool>,
}

/// Where a backup is stored: a bucket and a prefix in an object store, or a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// `None` for a directory.
    pub(crate) service: Option<Service>,
    /// Empty for a directory.
    pub(crate) bucket: String,
    /// The decoded path, without leading, trailing or doubled slashes.
    pub(crate) prefix: String,
    pub(crate) options: Options,
}

/// Why a text is not a location. The message is one line with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LocationError(String);

const FORMS: &str =
    "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY";

const NO_CREDENTIALS: &str = "the URL must not contain credentials; put them in environment \
                              variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";

/// An unknown option whose name contains one of these words is taken for a credential.
const SECRET_WORDS: [&str; 8] = ["key", "secret", "token", "pass", "cred", "sig", "sas", "user"];

/// An error repeats the name of an unknown option only up to this length.
const OPTION_NAME_CHARACTERS_MAX: usize = 20;

impl Location {
    /// Parses `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or
    /// `file:///directory`. Escapes such as `%20` are decoded; any other `%` stands for itself.
    pub fn parse(text: &str) -> Result<Self, LocationError> {
        parse(text.trim_start_matches('\u{feff}').trim()).map_err(LocationError)
    }

    /// The path of a `file://` location.
    pub fn path(&self) -> Option<String> {
        self.service.is_none().then(|| format!("/{}", self.prefix))
    }

    /// Takes the location for a single object. Returns the location above it, and its name there.
    pub fn split_name(&self) -> (Self, &str) {
        let (above, name) = self.prefix.rsplit_once('/').unwrap_or(("", &self.prefix));
        (Self { prefix: above.to_owned(), ..self.clone() }, name)
    }

    /// The scheme, the bucket and the normalized prefix, without options.
    pub fn identity(&self) -> String {
        let Self { bucket, prefix, .. } = self;
        match self.service {
            None => format!("file:///{prefix}"),
            Some(service) if prefix.is_empty() => format!("{}://{bucket}", service.scheme()),
            Some(service) => format!("{}://{bucket}/{prefix}", service.scheme()),
        }
    }
}

fn parse(text: &str) -> Result<Location, String> {
    if text.contains(char::is_control) {
        return Err("the URL contains a control character; write it on one line".to_owned());
    }
    let Some((scheme, rest)) = text.split_once("://") else {
        return Err(format!("not a URL; write file:///DIRECTORY for a path, or one of {FORMS}"));
    };
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    let service = match scheme.to_ascii_lowercase().as_str() {
        "s3" => Service::S3,
        "gs" => Service::Google,
        "az" => Service::Azure,
        "file" => return parse_directory(rest, query),
        "http" | "https" => {
            return Err("an HTTP URL names no bucket; write s3://BUCKET/PREFIX?endpoint=URL".into());
        }
        _ => return Err(format!("unknown scheme; write {FORMS}")),
    };
    // A secret key may contain a slash, which puts the `@` into the path.
    if bucket.contains('@') || bucket.contains(':') && text.contains('@') {
        return Err(NO_CREDENTIALS.to_owned());
    }
    if !is_name(bucket) {
        let scheme = service.scheme();
        return Err(format!(
            "the bucket name is missing or invalid; write {scheme}://BUCKET/PREFIX, and give a \
             server as ?endpoint=https://HOST:PORT"
        ));
    }
    let prefix = normalize(&decode(path)?);
    if prefix.split('/').any(|part| part == "..") {
        return Err("the prefix contains `..`; write the full prefix".to_owned());
    }
    let options = parse_options(service, query)?;
    Ok(Location { service: Some(service), bucket: bucket.to_owned(), prefix, options })
}

fn parse_directory(rest: &str, query: &str) -> Result<Location, String> {
    if !query.is_empty() {
        return Err("file:// has no options; write a `?` in the path as %3F".to_owned());
    }
    let path = decode(rest)?;
    let path = match path.split('/').next() {
        Some("") if !path.is_empty() => path,
        Some("localhost") if path.contains('/') => path["localhost".len()..].to_owned(),
        Some("." | "..") => std::path::absolute(&path)
            .ok()
            .and_then(|path| path.into_os_string().into_string().ok())
            .ok_or("the working directory is not usable; write file:///DIRECTORY")?,
        _ => {
            return Err(
                "write an absolute path with three slashes, as in file:///var/backups, or \
                        a relative path with a dot, as in file://./backups"
                    .to_owned(),
            );
        }
    };
    let prefix = normalize(&path);
    Ok(Location { service: None, bucket: String::new(), prefix, options: Options::default() })
}

fn decode(text: &str) -> Result<String, String> {
    let decoded = String::from_utf8(percent::decode(text.as_bytes()));
    let decoded = decoded.ok().filter(|text| !text.contains(char::is_control));
    decoded.ok_or("an escape in the URL is not printable; write a percent sign as %25".to_owned())
}

fn normalize(path: &str) -> String {
    path.split('/').filter(|part| !["", "."].contains(part)).collect::<Vec<_>>().join("/")
}

fn parse_options(service: Service, query: &str) -> Result<Options, String> {
    let mut options = Options::default();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if !service.options().contains(&name) {
            return Err(unknown_option(service, name));
        }
        let value = decode(value)?;
        let is_repeated = match (name, value.as_str()) {
            (_, "") => Err("has no value".to_owned()),
            ("endpoint", _) => endpoint(&value).map(|url| options.endpoint.replace(url).is_some()),
            ("region", _) if is_name(&value) => Ok(options.region.replace(value).is_some()),
            ("account", _) if is_name(&value) => Ok(options.account.replace(value).is_some()),
            ("ca-file", _) => Ok(options.ca_file.replace(value).is_some()),
            ("virtual-hosted", "true" | "false") => {
                Ok(options.is_virtual_hosted.replace(value == "true").is_some())
            }
            ("checksum", "sha256" | "none") => {
                Ok(options.has_checksum.replace(value == "sha256").is_some())
            }
            ("virtual-hosted", _) => Err("must be true or false".to_owned()),
            ("checksum", _) => Err("must be sha256 or none".to_owned()),
            _ => Err("must be a name; separate options with &".to_owned()),
        };
        if is_repeated.map_err(|problem| format!("the option {name} {problem}"))? {
            return Err(format!("the option {name} is given twice; remove one"));
        }
    }
    Ok(options)
}

fn unknown_option(service: Service, name: &str) -> String {
    if SECRET_WORDS.iter().any(|word| name.to_ascii_lowercase().contains(word)) {
        return NO_CREDENTIALS.to_owned();
    }
    let is_word = name.len() <= OPTION_NAME_CHARACTERS_MAX
        && name.chars().all(|c| c.is_ascii_lowercase() || "-_".contains(c));
    let name = if is_word { format!(" `{name}`") } else { String::new() };
    let (scheme, known) = (service.scheme(), service.options().join(", "));
    format!("unknown option{name}; the options of {scheme}:// are {known}")
}

/// Whether `text` can be a bucket, a region or an account, all of which may become part of a host.
pub(crate) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c))
}

/// Checks the URL of a server, and returns it without a trailing slash. The error continues a
/// sentence that starts with the name of the setting.
///
/// `object_store` panics on a URL that it cannot parse, so this accepts only plain ones.
pub(crate) fn endpoint(text: &str) -> Result<String, String> {
    if text.contains(['@', '?']) {
        return Err("must contain neither credentials nor a query; separate options with &".into());
    }
    let invalid = || "must be a URL such as https://HOST or http://HOST:PORT".to_owned();
    let (scheme, rest) = text.split_once("://").ok_or_else(invalid)?;
    let (scheme, rest) = (scheme.to_ascii_lowercase(), rest.trim_end_matches('/'));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if !port.starts_with('+') && port.parse::<u16>().is_ok() => host,
        _ => authority,
    };
    let last_label = host.trim_end_matches('.').rsplit('.').next().unwrap_or_default();
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None if last_label.chars().all(|c| c.is_ascii_digit()) => host.parse::<Ipv4Addr>().is_ok(),
        None => is_name(host),
    };
    let is_path = path.is_empty() || path.split('/').all(is_name);
    let is_valid = ["http", "https"].contains(&scheme.as_str()) && is_host && is_path;
    is_valid.then(|| format!("{scheme}://{rest}")).ok_or_else(invalid)
}
