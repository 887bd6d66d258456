//! Converts `--prefix` and `--from-key` to key ranges.

use base::key::prefix_end;
use bytes::Bytes;
use cli::command::Arg;
use cli::failure::{Outcome, bad_args};
use cli::flag::Values;

const TOO_MANY: &str =
    "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";

/// The key and the range end to request for `key`, given `--prefix` and `--from-key`.
pub(crate) fn widen(key: Arg, prefix: bool, from_key: bool) -> (Arg, Arg) {
    match (prefix, from_key) {
        (true, false) if !key.is_empty() => {
            let end = prefix_end(&key);
            (key, end)
        }
        (false, false) => (key, Vec::new()),
        // The server rejects an empty key, so start at the smallest valid key. The range end `\0`
        // means "no upper bound".
        _ => (if key.is_empty() { vec![0] } else { key }, vec![0]),
    }
}

/// Reads `--prefix` and `--from-key` of `get` and `del`, which exclude each other.
pub(crate) fn widening(values: &Values) -> Outcome<(bool, bool)> {
    let reason = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
    match (values.bool("prefix"), values.bool("from-key")) {
        (true, true) => Err(bad_args(reason)),
        flags => Ok(flags),
    }
}

/// The key and the range end of `get` and `del`. `end` is their second argument.
pub(crate) fn select(key: &Arg, end: Option<&Arg>, flags: (bool, bool)) -> Outcome<(Bytes, Bytes)> {
    let (key, range_end) = match (end, flags) {
        (None, (prefix, from_key)) => widen(key.clone(), prefix, from_key),
        (Some(end), (false, false)) => (key.clone(), end.clone()),
        _ => return Err(bad_args(TOO_MANY)),
    };
    Ok((key.into(), range_end.into()))
}

/// Fails for `--prefix` with an empty key, which an unset variable gives. `verb` names what would
/// happen to every key.
pub(crate) fn reject_empty_prefix(values: &Values, key: &[u8], verb: &str) -> Outcome {
    if key.is_empty() && values.bool("prefix") && !cli::tool::is_etcd_link() {
        return Err(bad_args(format!(
            "the prefix is empty; to {verb} every key, use --from-key instead of --prefix"
        )));
    }
    Ok(())
}

/// The key and the range end that select all keys with `prefix`.
pub(crate) fn every_key(prefix: &[u8]) -> (Bytes, Bytes) {
    let (key, range_end) = widen(prefix.to_vec(), true, false);
    (key.into(), range_end.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_end_where_the_next_key_begins() {
        assert_eq!(prefix_end(b"foo"), b"fop");
        assert_eq!(prefix_end(b"a\xff\xff"), b"b");
        assert_eq!(prefix_end(b"\xff"), b"\0");
        assert_eq!(widen(b"".to_vec(), true, false), (vec![0], vec![0]));
        assert_eq!(widen(b"k".to_vec(), false, true), (b"k".to_vec(), vec![0]));
        assert_eq!(widen(b"k".to_vec(), false, false), (b"k".to_vec(), vec![]));
    }
}
