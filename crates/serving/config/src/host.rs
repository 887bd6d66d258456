//! Finds the machine's IP address, to advertise it instead of the default `localhost`.
//!
//! *Contract.* `Config.UpdateDefaultClusterFromName` in `server/embed/config.go` and
//! `pkg/netutil` of etcd v3.7.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use net::Url;

use super::Config;

/// A documentation address, used to select the default route when that has no gateway. No packet is
/// sent to it.
const REMOTE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const REMOTE_IPV6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

impl Config {
    /// Replaces a default advertised URL with the machine's address if the member listens on
    /// `0.0.0.0`. Returns the address if a URL was replaced.
    pub fn advertise_default_host(&mut self) -> Result<Option<IpAddr>, String> {
        let is_default = |urls: &[Url], default: &str, listen: &[Url]| {
            matches!(urls, [url] if url.to_string() == default)
                && listen.first().is_some_and(|url| url.host() == "0.0.0.0")
        };
        let peers = is_default(
            &self.initial_advertise_peer_urls,
            super::DEFAULT_PEER_URL,
            &self.listen_peer_urls,
        );
        let clients = is_default(
            &self.advertise_client_urls,
            super::DEFAULT_CLIENT_URL,
            &self.listen_client_urls,
        );
        if !peers && !clients {
            return Ok(None);
        }
        let host = default_host()?;
        let at_host = |listen: &[Url]| {
            let port = listen.first().map(Url::port).unwrap_or_default();
            let host = if host.is_ipv6() { format!("[{host}]") } else { host.to_string() };
            Url::parse(&format!("http://{host}:{port}")).map_err(|error| error.to_string())
        };
        if peers {
            self.initial_advertise_peer_urls = vec![at_host(&self.listen_peer_urls)?];
        }
        if clients {
            self.advertise_client_urls = vec![at_host(&self.listen_client_urls)?];
        }
        Ok(Some(host))
    }
}

/// The source address of the default route. IPv4 is preferred to IPv6.
fn default_host() -> Result<IpAddr, String> {
    let routes = platform::routing_table().map_err(|error| error.to_string())?;
    match default_gateway(&routes) {
        Some(gateway) if gateway.is_unspecified() => address_towards(REMOTE.into()),
        Some(gateway) => address_towards(gateway.into()),
        None => address_towards(REMOTE_IPV6.into())
            .map_err(|_| "could not find default route".to_owned()),
    }
}

/// The source address that the kernel would use to reach `other`. Connecting a UDP socket selects
/// the address without sending a packet.
fn address_towards(other: IpAddr) -> Result<IpAddr, String> {
    let any: IpAddr = match other {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let chosen = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect(SocketAddr::new(other, 9))?;
        socket.local_addr()
    });
    chosen.map(|address| address.ip()).map_err(|error| error.to_string())
}

/// The gateway of the default route in `/proc/net/route`; `0.0.0.0` if the route has no gateway.
fn default_gateway(routes: &str) -> Option<Ipv4Addr> {
    const ANY: &str = "00000000";
    routes.lines().skip(1).find_map(|line| {
        let mut words = line.split_ascii_whitespace();
        let (destination, gateway) = (words.nth(1)?, words.next()?);
        let mask = words.nth(4)?;
        (destination == ANY && mask == ANY)
            .then(|| u32::from_str_radix(gateway, 16).ok())
            .flatten()
            // The kernel prints the address as a native-endian number. This code assumes little
            // endian, which holds for all of etcd's platforms except s390x.
            .map(|number| Ipv4Addr::from(number.swap_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\n";

    #[test]
    fn the_default_route_has_no_destination_and_no_mask() {
        let table = format!(
            "{HEAD}eth0\t0011A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
             eth0\t00000000\t0111A8C0\t0003\t0\t0\t0\t00000000\t0\t0\t0\n"
        );
        assert_eq!(default_gateway(&table), Some(Ipv4Addr::new(192, 168, 17, 1)));
        assert_eq!(default_gateway(HEAD), None);
        assert_eq!(default_gateway("nonsense\nmore"), None);
    }

    #[test]
    fn explicit_urls_are_not_replaced() {
        let mut config = Config::default();
        assert_eq!(config.advertise_default_host(), Ok(None), "it listens on localhost alone");
        config.listen_peer_urls = Url::parse_list("http://0.0.0.0:1").expect("valid");
        config.initial_advertise_peer_urls = Url::parse_list("http://127.0.0.1:1").expect("valid");
        assert_eq!(config.advertise_default_host(), Ok(None));
    }
}
