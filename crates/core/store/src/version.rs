//! Cluster, storage and server versions. Only their major and minor numbers are compared.

use std::fmt;

/// The major storage version of a native directory. etcd refuses any major version but its own.
const NATIVE_MAJOR: u64 = 4;

/// A version in etcd's form: three numbers and an optional suffix that starts with `-` or `+`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "search", derive(Hash))]
pub struct Version {
    /// The major version.
    pub major: u64,
    /// The minor version.
    pub minor: u64,
    text: String,
}

impl Version {
    /// The version `major.minor.0`.
    pub fn new(major: u64, minor: u64) -> Self {
        Self { major, minor, text: format!("{major}.{minor}.0") }
    }

    /// Parses a version. Returns `None` unless it starts with three numbers separated by dots.
    pub fn parse(text: &str) -> Option<Self> {
        let numbers = text.split(['-', '+']).next()?;
        let mut numbers = numbers.split('.').map(|number| {
            let digits = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
            digits.then(|| number.parse::<u64>().ok()).flatten()
        });
        let (major, minor, _patch) = (numbers.next()??, numbers.next()??, numbers.next()??);
        numbers.next().is_none().then(|| Self { major, minor, text: text.to_owned() })
    }

    /// The major and minor numbers, by which versions are compared.
    pub fn pair(&self) -> (u64, u64) {
        (self.major, self.minor)
    }

    /// The storage version of a native (Quorate-only) directory with the same layout as `self`.
    pub fn native(&self) -> Self {
        Self::new(NATIVE_MAJOR, self.minor)
    }

    /// Whether this storage version is too new for a server of version `server`.
    pub fn is_above(&self, server: (u64, u64)) -> bool {
        let own = if self.is_native() { (NATIVE_MAJOR, server.1) } else { server };
        self.pair() > own
    }

    /// Whether this storage version marks a native directory, which only Quorate can open.
    pub fn is_native(&self) -> bool {
        self.major == NATIVE_MAJOR
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dotted_triples_are_versions() {
        let pair = |text| Version::parse(text).map(|version| version.pair());
        assert_eq!(pair("3.7.0"), Some((3, 7)));
        assert_eq!(pair("3.7.1-quorate+1"), Some((3, 7)));
        for bad in ["", "3", "3.7", "3.7.x", "3.7.0.1", "v3.7.0", "3..0", "+3.7.0", "quorate-0.1"] {
            assert_eq!(pair(bad), None, "{bad}");
        }
        assert_eq!(
            Version::parse("3.7.1-rc.0").map(|v| v.to_string()).as_deref(),
            Some("3.7.1-rc.0")
        );
    }
}
