//! `--discovery-srv`: endpoints from the SRV records of a domain.
//!
//! ```text
//!  _etcd-client-ssl[-NAME]._tcp.DOMAIN ─► https ┐
//!  _etcd-client[-NAME]._tcp.DOMAIN     ─► http  ┴─► endpoints, the secure ones first
//! ```
//!
//! *Contract.* `GetClient` in `client/pkg/srv/srv.go` of etcd v3.7.

use base::go;
use net::dns::{RESOLV_CONF, Resolver, Settings};

use crate::failure::{Outcome, fail};
use crate::output::report;

/// Looks up the client endpoints of `domain`; an empty domain has none. Unless `allow_insecure` is
/// set, endpoints without TLS are dropped with a warning.
pub fn endpoints(domain: &str, service_name: &str, allow_insecure: bool) -> Outcome<Vec<String>> {
    if domain.is_empty() {
        return Ok(Vec::new());
    }
    let look_up = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let resolver = Resolver::new(Settings::read(RESOLV_CONF));
        runtime.map_err(fail)?.block_on(resolver.members(domain, service_name)).map_err(fail)
    };
    // This thread already runs the command's runtime and cannot block on another runtime, so the
    // lookup gets its own thread.
    let records = std::thread::scope(|scope| scope.spawn(look_up).join());
    let mut found = Vec::new();
    for (scheme, srv) in records.expect("the lookup does not panic")? {
        let url = format!("{scheme}://{}:{}", url_host(&srv.host), srv.port);
        if allow_insecure || !url.starts_with("http://") {
            found.push(url);
        } else {
            report(format!("ignoring discovered insecure endpoint {}", go::quote(url.as_bytes())));
        }
    }
    Ok(found)
}

/// Formats the host of an SRV record for a URL: an IPv6 address in brackets, or a name with a
/// trailing dot.
fn url_host(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { format!("{host}.") }
}
