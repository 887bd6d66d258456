//! Replaces port 0 in the advertised client URLs with the port that the system has chosen.
//!
//! *Contract.* None: etcd advertises port 0, which clients that read the member list cannot use.

use config::Config;
use net::Url;

/// Rewrites each advertised client URL that equals a listen URL with port 0. `bound` has the
/// addresses of the listen URLs, in their order.
pub(crate) fn use_bound_ports<'a>(config: &mut Config, bound: impl Iterator<Item = &'a str>) {
    for (listen, address) in config.listen_client_urls.iter().zip(bound) {
        let text = listen.to_string();
        if let Some(without_port) = text.strip_suffix(":0")
            && let Some((_host, port)) = address.rsplit_once(':')
            && let Ok(url) = Url::parse(&format!("{without_port}:{port}"))
            && let Some(advertised) =
                config.advertise_client_urls.iter_mut().find(|advertised| *advertised == listen)
        {
            *advertised = url;
        }
    }
}
