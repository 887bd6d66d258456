//! Reads from `/etc/nsswitch.conf` whether the DNS takes precedence over `/etc/hosts`.
//!
//! *Absent.* Turning a source off: one that is not listed is asked last.
//!
//! *Contract.* `hostLookupOrder` of Go's `net` without cgo, which ignores actions in brackets.

/// The configuration of the name service switch.
pub(super) const NSSWITCH_CONF: &str = "/etc/nsswitch.conf";

/// Whether the text of an `nsswitch.conf` puts the DNS first.
pub(super) fn is_dns_first(text: &str) -> bool {
    let lines = text.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    let lists = lines.filter(|(database, _)| database.trim() == "hosts");
    let outside_brackets = lists.flat_map(|(_, list)| list.split(['[', ']']).step_by(2));
    let sources = Vec::from_iter(outside_brackets.flat_map(str::split_whitespace));
    // Without `dns`, any other module, such as `resolve`, stands for the DNS.
    let dns = sources.iter().position(|source| *source == "dns");
    let dns = dns.or_else(|| sources.iter().position(|source| *source != "files"));
    dns.is_some_and(|at| !sources[..at].contains(&"files"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_the_two_sources_takes_precedence() {
        for (text, expected) in [
            ("", false),
            ("#hosts: dns\nnetworks: dns\nhosts: # dns", false),
            ("hosts: files", false),
            ("hosts: files resolve", false),
            ("hosts: mymachines resolve [!UNAVAIL=return] files dns", false),
            ("passwd: files\n hosts:\tdns [ NOTFOUND=return ]files\r\n", true),
            ("hosts: dns", true),
            ("hosts: resolve files", true),
        ] {
            assert_eq!(is_dns_first(text), expected, "{text}");
        }
    }
}
