//! Gives a joining member the origin of its cluster.

use config::Config;
use discovery::bootstrap::Bootstrapped;
use member::Beginning;
use storage::disk::Real;

use crate::settings::data_dir;
use crate::settings::start_error::{StartError, open_error};

/// Stores the origin if the member joins a restored cluster. Call this before the WAL is created,
/// because a member with a WAL does not ask again.
pub(crate) async fn inherit(
    config: &Config,
    client: &peer::Client,
    bootstrapped: Bootstrapped,
) -> Result<Bootstrapped, StartError> {
    let (known, within) = (&bootstrapped.known, config.peer_dial_timeout());
    if let Beginning::Join(joiner) = bootstrapped.beginning
        && let Some(record) = discovery::origin::inherited(client, joiner, known, within).await
    {
        worker::origin::write(&Real, &data_dir::of(config), &record)
            .map_err(|error| open_error(&error, false))?;
    }
    Ok(bootstrapped)
}
