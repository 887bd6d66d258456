//! The remedies that the tools print after common connection errors. Each is one line that starts
//! with `Hint: `. `cacert` is the name of the flag that selects the trusted CAs.

/// The hint for an unencrypted connection that was closed before the server's first response.
pub fn closed_without_tls(cacert: &str) -> String {
    format!(
        "Hint: the port may require TLS; if so, write the endpoint with https:// and pass \
         {cacert}. It may also be a peer port, or a gateway whose members are down.\n"
    )
}

/// The hint for the text of a failed TLS handshake, if its cause is a common mistake.
pub fn failed_handshake(error: &str, cacert: &str) -> Option<String> {
    if error.contains("first record does not look like a TLS handshake") {
        Some("Hint: the port does not seem to use TLS. Write the endpoint with http://.\n".into())
    } else if error.contains("certificate signed by unknown authority") {
        Some(format!("Hint: pass {cacert} with the CA that signed the server's certificate.\n"))
    } else {
        None
    }
}
