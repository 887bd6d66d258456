//! Accepts connections on the client ports, the peer port and the local socket, passes their
//! requests to `protocols`, and closes the connections in order when the member stops.

pub(crate) mod acceptor;
pub(crate) mod connection;
pub(crate) mod local_socket;
pub(crate) mod peer_port;
pub(crate) mod stop;
