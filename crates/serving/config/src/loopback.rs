//! The configuration of a member for tests.

use std::path::Path;

use net::Url;

use crate::Config;

/// A loopback URL on which the system chooses a free port.
const FREE_PORT_URL: &str = "http://127.0.0.1:0";

impl Config {
    /// Configures a cluster of one member on free loopback ports, with its data in `directory`,
    /// whose path must be valid UTF-8.
    pub fn loopback(directory: impl AsRef<Path>) -> Self {
        let free_port = || Vec::from_iter(Url::parse(FREE_PORT_URL));
        Self {
            data_dir: directory.as_ref().display().to_string(),
            listen_client_urls: free_port(),
            advertise_client_urls: free_port(),
            listen_peer_urls: free_port(),
            ..Self::default()
        }
    }
}
