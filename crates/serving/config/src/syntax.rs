//! The kinds of values that flags take: how each is parsed, and how it is shown for a comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use base::{Priority, go};
use net::Url;

use super::value::{self, Form};
use super::{CertificateUser, ClusterState, ProxyMode, backup, gates, restore};

/// Parses a text. The first argument is the previous value, to which a few flags add.
type Parse<T> = fn(&T, &str) -> Result<T, String>;

/// A kind of value, stored as a `T`.
pub(crate) struct Syntax<T> {
    pub form: Form,
    parse: Parse<T>,
    pub show: fn(&T) -> String,
}

impl<T> Syntax<T> {
    /// Parses `text` into `field`.
    pub(crate) fn set(&self, field: &mut T, text: &str) -> Result<(), String> {
        *field = (self.parse)(field, text)?;
        Ok(())
    }
}

const fn single<T: Display>(form: Form, parse: Parse<T>) -> Syntax<T> {
    Syntax { form, parse, show: T::to_string }
}

const fn duration(parse: Parse<Duration>) -> Syntax<Duration> {
    Syntax { form: Form::Duration, parse, show: |it| go::format_duration(*it) }
}

const fn optional<T: Display>(form: Form, parse: Parse<Option<T>>) -> Syntax<Option<T>> {
    Syntax { form, parse, show: |it| sorted(it.iter()) }
}

const fn list<T: Display>(parse: Parse<Vec<T>>) -> Syntax<Vec<T>> {
    Syntax { form: Form::Text, parse, show: |it| sorted(it.iter()) }
}

const fn set(parse: Parse<BTreeSet<String>>) -> Syntax<BTreeSet<String>> {
    Syntax { form: Form::Text, parse, show: |it| sorted(it.iter()) }
}

pub(crate) const BOOL: Syntax<bool> = single(Form::Bool, |_, text| value::parse_bool(text));
pub(crate) const TEXT: Syntax<String> = single(Form::Text, |_, text| Ok(text.to_owned()));
/// A path or a location. It may differ between machines, and is not for every user to see.
pub(crate) const PATH: Syntax<String> = Syntax { show: |it| presence(!it.is_empty()), ..TEXT };

pub(crate) const UNSIGNED: Syntax<u64> = single(Form::Unsigned, |_, text| value::parse_u64(text));
pub(crate) const UNSIGNED32: Syntax<u32> =
    single(Form::Unsigned32, |_, text| go::parse_uint32(text, 0).map_err(String::from));
pub(crate) const OPTIONAL: Syntax<Option<u64>> =
    optional(Form::Unsigned, |_, text| value::parse_u64(text).map(Some));
pub(crate) const SIGNED: Syntax<i64> = single(Form::Signed, |_, text| value::parse_i64(text));
pub(crate) const COUNT: Syntax<u64> = single(Form::Signed, |_, text| value::parse_count(text));
pub(crate) const PRIORITY: Syntax<Priority> =
    single(Form::Priority, |_, text| text.parse().map_err(|_| "parse error".to_owned()));

pub(crate) const SIZE: Syntax<u64> = single(Form::Size, |_, text| value::parse_size(text));
pub(crate) const BYTES: Syntax<u64> = single(Form::Size, |_, text| value::parse_bytes(text, 1));
pub(crate) const MEGABYTES: Syntax<u64> =
    single(Form::Size, |_, text| value::parse_bytes(text, 1 << 20));
pub(crate) const SIGNED_BYTES: Syntax<i64> =
    single(Form::Size, |_, text| value::parse_signed_bytes(text));

pub(crate) const DURATION: Syntax<Duration> = duration(|_, text| value::parse_duration(text));
pub(crate) const DAYS: Syntax<Duration> = duration(|_, text| backup::parse_time(text));
pub(crate) const MILLISECONDS: Syntax<u64> =
    single(Form::Milliseconds, |_, text| value::parse_time(text, Duration::from_millis(1)));
pub(crate) const SECONDS: Syntax<u64> =
    single(Form::Seconds, |_, text| value::parse_time(text, Duration::from_secs(1)));
pub(crate) const TIME: Syntax<Option<u64>> =
    optional(Form::Time, |_, text| restore::parse_time(text));

/// As in etcd, an empty value keeps the previous list.
pub(crate) const URLS: Syntax<Vec<Url>> =
    list(|previous, text| if text.is_empty() { Ok(previous.clone()) } else { parse_urls(text) });
pub(crate) const WORDS: Syntax<Vec<String>> =
    list(|_, text| Ok(words(text).filter(|word| !word.is_empty()).collect()));
pub(crate) const LIST: Syntax<Vec<String>> =
    list(|_, text| Ok(text.split(',').map(str::to_owned).collect()));
pub(crate) const ENDPOINTS: Syntax<Vec<String>> = list(|_, text| Ok(unique(text.split(','))));
pub(crate) const OUTPUTS: Syntax<Vec<String>> = list(|_, text| Ok(unique(words(text))));
pub(crate) const ORIGINS: Syntax<BTreeSet<String>> =
    set(|_, text| words(text).filter(|word| !word.is_empty()).map(parse_origin).collect());
pub(crate) const HOSTS: Syntax<BTreeSet<String>> =
    set(|_, text| Ok(words(if text.is_empty() { "*" } else { text }).collect()));
/// Adds to the previous keys, so that a repeated flag loses none.
pub(crate) const PUBLIC_KEYS: Syntax<Option<String>> = Syntax {
    form: Form::Text,
    parse: |previous, text| {
        Ok(Some(previous.as_ref().map_or_else(|| text.to_owned(), |keys| format!("{keys},{text}"))))
    },
    show: |it| presence(it.is_some()),
};
pub(crate) const GATES: Syntax<BTreeMap<String, bool>> = Syntax {
    form: Form::Text,
    parse: gates::parse,
    show: |it| sorted(it.iter().map(|(gate, is_on)| format!("{gate}={is_on}"))),
};

pub(crate) const CLUSTER_STATE: Syntax<ClusterState> = Syntax {
    form: Form::Choice("new or existing"),
    parse: |_, text| choose(text, [ClusterState::New, ClusterState::Existing], ClusterState::text),
    show: |it| it.text().to_owned(),
};
pub(crate) const CERTIFICATE_USER: Syntax<CertificateUser> = Syntax {
    form: Form::Choice("common-name or uri"),
    parse: |_, text| {
        choose(text, [CertificateUser::CommonName, CertificateUser::Uri], CertificateUser::name)
    },
    show: |it| it.name().to_owned(),
};
pub(crate) const PROXY_MODE: Syntax<ProxyMode> = Syntax {
    form: Form::Choice("off, on or readonly"),
    parse: |_, text| {
        choose(text, [ProxyMode::Off, ProxyMode::On, ProxyMode::ReadOnly], ProxyMode::name)
    },
    show: |it| it.name().to_owned(),
};
pub(crate) const FALLBACK: Syntax<String> = single(Form::Choice("exit or proxy"), |_, text| {
    choose(text, ["exit", "proxy"], |word| word).map(str::to_owned)
});

/// The only value of `--v2-deprecation` that has an effect.
pub(crate) const DROP_V2_DATA: &str = "write-only-drop-data";
/// Stores whether the value is [`DROP_V2_DATA`].
pub(crate) const V2_DEPRECATION: Syntax<bool> = single(
    Form::Choice("write-only, write-only-skip-check, write-only-drop-data or gone"),
    |_, text| match text {
        "write-only" | "write-only-skip-check" | DROP_V2_DATA | "gone" => Ok(text == DROP_V2_DATA),
        _ => Err(format!("invalid value {text:?}")),
    },
);

/// The choice whose name is `text`.
fn choose<T: Copy, const N: usize>(
    text: &str,
    choices: [T; N],
    name: fn(T) -> &'static str,
) -> Result<T, String> {
    choices.into_iter().find(|it| name(*it) == text).ok_or_else(|| "invalid value".to_owned())
}

/// Splits a comma-separated list and trims its items.
fn words(text: &str) -> impl Iterator<Item = String> {
    text.split(',').map(|word| word.trim().to_owned())
}

/// Sorts the items, and removes duplicates.
fn unique(items: impl Iterator<Item = impl Display>) -> Vec<String> {
    BTreeSet::from_iter(items.map(|item| item.to_string())).into_iter().collect()
}

fn presence(is_set: bool) -> String {
    if is_set { "set" } else { "unset" }.to_owned()
}

fn sorted(items: impl Iterator<Item = impl Display>) -> String {
    unique(items).join(",")
}

/// Parses comma-separated URLs. The error points out a missing scheme, which Go's text does not.
pub(crate) fn parse_urls(text: &str) -> Result<Vec<Url>, String> {
    let lacks_scheme = |url: String| !url.contains("://") && Url::parse(&url).is_err();
    Url::parse_list(text).map_err(|error| match words(text).any(lacks_scheme) {
        true => format!("{error}; expected a scheme, such as http://, in front of each address"),
        false => error.to_string(),
    })
}

fn parse_origin(word: String) -> Result<String, String> {
    if word == "*" {
        return Ok(word);
    }
    let url = Url::parse(&word).or_else(|it| Url::parse(&with_default_port(&word)).or(Err(it)));
    url.map(|url| url.to_string()).map_err(|error| error.to_string())
}

/// Appends the default port of its scheme to the origin of a web page.
pub fn with_default_port(origin: &str) -> String {
    format!("{origin}:{}", if origin.starts_with("https:") { 443 } else { 80 })
}
