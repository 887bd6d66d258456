//! Resolves host names and addresses from all sources: `/etc/hosts`, the DNS, and then the system's
//! resolver, which may know other names through NSS modules. `nsswitch.conf` can put DNS first.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{Either, FutureExt as _, select};
use hickory_proto::rr::RecordType;
use tokio::net::lookup_host;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{LookupError, RESOLV_CONF, Resolver, Settings};
use crate::url::split_host_port;

const HOSTS: &str = "/etc/hosts";
const NSSWITCH_CONF: &str = "/etc/nsswitch.conf";

/// How long a DNS lookup runs before the system's resolver is asked too.
const SYSTEM_DELAY: Duration = Duration::from_secs(1);

type Lookup = OnceCell<Result<Vec<SocketAddr>, LookupError>>;

thread_local! {
    /// The lookups in progress. Callers share them, or each would hold its own sockets and a thread
    /// while a name server is silent. Threads do not, because one may be blocked on another.
    static LOOKUPS: RefCell<BTreeMap<String, Weak<Lookup>>> = RefCell::default();
}

/// Joins the unfinished lookup of `authority`, or registers a new one.
pub(super) fn join_lookup(authority: &str) -> Arc<Lookup> {
    LOOKUPS.with_borrow_mut(|lookups| {
        lookups.retain(|_, lookup| lookup.upgrade().is_some_and(|lookup| !lookup.initialized()));
        let lookup = lookups.get(authority).and_then(Weak::upgrade).unwrap_or_default();
        lookups.insert(authority.to_owned(), Arc::downgrade(&lookup));
        lookup
    })
}

/// Resolves `host:port`, with the preferred address first. If a name has no address, the error
/// wraps a [`LookupError`].
pub async fn addresses(authority: &str) -> io::Result<Vec<SocketAddr>> {
    let is_name = |host: &str| !host.contains(':') && host.parse::<IpAddr>().is_err();
    let named = split_host_port(authority).filter(|(host, _)| is_name(host));
    let Some((host, Ok(port))) = named.map(|(host, port)| (host, port.parse())) else {
        return Ok(lookup_host(authority).await?.collect());
    };
    let look_up = async {
        let wanted = host.trim_end_matches('.').to_owned();
        let pick = move |address, name: &str| name.eq_ignore_ascii_case(&wanted).then_some(address);
        let Sources { found, resolver, is_dns_first } = read_files(pick).await?;
        io::Result::Ok(match found.is_empty() {
            // Boxing keeps the large state of a lookup out of the future of every caller.
            true => from_dns_or_system(&resolver, host, port).boxed().await,
            false if is_dns_first => {
                Ok(sorted(&resolver.addresses(host).boxed().await.unwrap_or(found), port))
            }
            false => Ok(sorted(&found, port)),
        })
    };
    join_lookup(authority).get_or_try_init(|| look_up).await?.clone().map_err(io::Error::other)
}

/// Like [`addresses`], but blocks the calling thread, which may or may not belong to a runtime.
pub(crate) fn addresses_blocking(authority: &str) -> io::Result<Vec<SocketAddr>> {
    let authority = authority.to_owned();
    let thread = std::thread::Builder::new().spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let found = runtime.block_on(addresses(&authority));
        // A call of the system's resolver cannot be cancelled, and may still be running.
        runtime.shutdown_background();
        found
    })?;
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the host names of `address`, without trailing dots.
pub(crate) async fn names_of(address: IpAddr) -> io::Result<Vec<String>> {
    let Sources { found, resolver, is_dns_first } =
        read_files(move |listed, name| (listed == address).then(|| name.to_owned())).await?;
    match found.is_empty() {
        true => resolver.names_of(address).await.map_err(io::Error::other),
        false if is_dns_first => Ok(resolver.names_of(address).await.unwrap_or(found)),
        false => Ok(found),
    }
}

/// What the system's files say about a lookup.
struct Sources<T> {
    /// The matches in `/etc/hosts`.
    found: Vec<T>,
    resolver: Resolver,
    /// Whether `found` counts only if the DNS gives no result.
    is_dns_first: bool,
}

/// Returns what `pick` selects from `/etc/hosts`, and a resolver with the current settings.
async fn read_files<T: Send + 'static>(
    pick: impl Fn(IpAddr, &str) -> Option<T> + Send + 'static,
) -> io::Result<Sources<T>> {
    let read = move || {
        let bytes = std::fs::read(HOSTS).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let found = entries(&text).filter_map(|(address, name)| pick(address, name)).collect();
        let order = std::fs::read(NSSWITCH_CONF).unwrap_or_default();
        let is_dns_first = is_dns_first(&String::from_utf8_lossy(&order));
        Sources { found, resolver: Resolver::new(Settings::read(RESOLV_CONF)), is_dns_first }
    };
    Ok(spawn_blocking(read).await?)
}

/// Whether the text of an `nsswitch.conf` puts the DNS first. As in Go without cgo, actions in
/// brackets are ignored. A source that is not listed is asked last.
fn is_dns_first(text: &str) -> bool {
    let lines = text.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    let lists = lines.filter(|(database, _)| database.trim() == "hosts");
    let outside_brackets = lists.flat_map(|(_, list)| list.split(['[', ']']).step_by(2));
    let sources = Vec::from_iter(outside_brackets.flat_map(str::split_whitespace));
    // Without `dns`, any other module, such as `resolve`, stands for the DNS.
    let dns = sources.iter().position(|source| *source == "dns");
    let dns = dns.or_else(|| sources.iter().position(|source| *source != "files"));
    dns.is_some_and(|at| !sources[..at].contains(&"files"))
}

/// The addresses and names of a hosts file. Invalid lines are skipped.
pub(super) fn entries(hosts: &str) -> impl Iterator<Item = (IpAddr, &str)> {
    let lines = hosts.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse::<IpAddr>().ok()?.to_canonical();
        Some(words.map(move |name| (address, name.trim_end_matches('.'))))
    });
    lines.flatten()
}

/// Returns the addresses of whichever source finds some first, or else the error of the DNS.
async fn from_dns_or_system(
    resolver: &Resolver,
    host: &str,
    port: u16,
) -> Result<Vec<SocketAddr>, LookupError> {
    let mut dns = pin!(async { Ok(sorted(&resolver.addresses(host).await?, port)) });
    let mut system = pin!(lookup_host((host, port)));
    let result = match timeout(SYSTEM_DELAY, &mut dns).await {
        Ok(result) => result,
        Err(_) => match select(dns, &mut system).await {
            Either::Left((result, _)) => result,
            Either::Right((Ok(found), _)) => return Ok(found.collect()),
            Either::Right((Err(_), dns)) => return dns.await,
        },
    };
    // The system's resolver would wait for a silent name server again.
    let wait = resolver.times_left(RecordType::A).next().unwrap_or_default();
    if result.is_err()
        && let Ok(Ok(found)) = timeout(wait, system).await
    {
        return Ok(found.collect());
    }
    result
}

/// Orders addresses by the main rules of RFC 6724: those with a route from a source address of the
/// same class come first, and among them the better class.
fn sorted(found: &[IpAddr], port: u16) -> Vec<SocketAddr> {
    let class = |address: &SocketAddr| match address.ip() {
        IpAddr::V6(ip) if ip.is_unicast_link_local() => 3,
        IpAddr::V6(ip) if ip.is_unique_local() => 2,
        IpAddr::V4(_) => 1,
        IpAddr::V6(_) => 0,
    };
    let mut found: Vec<_> = found.iter().map(|ip| SocketAddr::new(*ip, port)).collect();
    found.sort_by_cached_key(|address| {
        let source = source_for(address).ok().as_ref().map(class);
        (source.is_none(), source != Some(class(address)), class(address))
    });
    found
}

/// The local address of the route to `address`. Connecting a UDP socket sends nothing.
fn source_for(address: &SocketAddr) -> io::Result<SocketAddr> {
    let socket = match address {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.connect(address)?;
    socket.local_addr()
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
