//! Notifies systemd that the member is ready to serve clients.
//!
//! *Contract.* sd_notify(3): a datagram to the socket that `NOTIFY_SOCKET` names.

use std::io;
use std::os::unix::net::UnixDatagram;

/// Sends `READY=1` to the service manager if `NOTIFY_SOCKET` is set.
pub fn ready() {
    logging::info("notifying init daemon").emit();
    let path = std::env::var("NOTIFY_SOCKET").ok().filter(|path| !path.is_empty());
    if let Some(Err(error)) = path.as_deref().map(send) {
        return logging::error("failed to notify systemd for readiness")
            .text("error", &error)
            .emit();
    }
    logging::info("successfully notified init daemon").emit();
}

fn send(path: &str) -> io::Result<()> {
    let address = platform::unix_address(path)?;
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_is_sent_to_the_socket() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).unwrap();
        send(path.to_str().unwrap()).unwrap();
        let mut buffer = [0; 16];
        let received = socket.recv(&mut buffer).unwrap();
        assert_eq!(&buffer[..received], b"READY=1");
    }
}
