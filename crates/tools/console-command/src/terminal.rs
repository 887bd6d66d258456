//! Prints a link with a one-time secret at the start, and another one for each line on stdin.
//!
//! Only the links go to stdout, so a script can read them line by line.

use std::io::{self, BufRead as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cli::failure::{Outcome, fail};
use cli::output::{print_line, report};
use nix::sys::signal::{SigSet, Signal};

use crate::site::Site;

/// The pause between attempts to read the terminal while the process is a background job.
const BACKGROUND_PAUSE: Duration = Duration::from_secs(1);

/// Prints the first link, and starts the thread that prints the others.
pub(crate) fn offer_links(site: Arc<Site>, address: SocketAddr) -> Outcome {
    let kind = if site.app.is_read_only { "read-only console" } else { "console" };
    let endpoints = site.cluster.settings().connection.endpoints.join(", ");
    report(format!(
        "Serving the {kind} for {endpoints}.\n\
         Open this link, which works once. Press Enter for a new link, or Ctrl-C to stop."
    ));
    print_link(&site, address)?;
    let thread = std::thread::Builder::new().name("terminal".to_owned());
    thread.spawn(move || answer_lines(&site, address)).map(drop).map_err(fail)
}

fn print_link(site: &Site, address: SocketAddr) -> Outcome {
    let secret = site.sessions.lock().new_secret();
    let secret = secret.map_err(|error| fail(format!("cannot make a secret: {error}")))?;
    print_line(format!("http://{address}/#secret={secret}"))
}

/// Returns at the end of stdin. The console continues without it.
fn answer_lines(site: &Site, address: SocketAddr) {
    // This signal would stop a background job that reads the terminal. The read now fails instead.
    let _cannot_fail = SigSet::from(Signal::SIGTTIN).thread_block();
    loop {
        match io::stdin().lock().skip_until(b'\n') {
            Ok(0) => return,
            Ok(_) if print_link(site, address).is_err() => return,
            Ok(_) => {}
            Err(_) => std::thread::sleep(BACKGROUND_PAUSE),
        }
    }
}
