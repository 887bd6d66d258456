//! The situations that the checks are about.

pub(super) const AGREED: &str = "empty members agree to found a cluster";
pub(super) const BACKUP_REPORTED: &str = "the backup is reported";
pub(super) const EXCEPTED: &str =
    "a member reuses its ID with the state existing, and a write is lost";
pub(super) const FOUNDER_WAITS: &str = "a founder waits for a witness";
pub(super) const FOUNDING_REFUSED: &str = "a founding is refused";
pub(super) const JOINED: &str = "a member joins";
pub(super) const OTHER_CLUSTER: &str = "a caller has another cluster ID";
pub(super) const OTHER_FOUNDING: &str = "a caller has other stamps";
pub(super) const OTHER_ORIGIN: &str = "a caller has another origin";
pub(super) const PEER_REPORTED: &str = "a peer is reported";
pub(super) const REMOVED_WAITS: &str = "a removed member waits";
pub(super) const REPLICA_EXITS: &str = "a voter with --replica exits";
pub(super) const RESTORED: &str = "--restore-from founds a cluster";
pub(super) const SUCCESSOR: &str = "a successor catches up";
pub(super) const SUPERSEDED: &str = "a superseded member exits";
