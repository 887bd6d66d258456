//! Tables of simple tokens, which members exchange and keep across restarts.
//!
//! *Invariants.* A table lists only tokens that are valid at its auth revision. A member takes
//! tokens only from a table of its own cluster and its own auth revision. Every revocation raises
//! that revision, so no table revives a revoked token. Both steps hold the lock of the users, and
//! then take the lock of the tokens.

use std::time::Duration;

use base::mutant;
use base::{ClusterId, Moment};
use bytes::{Buf as _, BufMut as _};

use super::tokens::{Row, TokenDigest};
use crate::Shared;

/// The size limit of an encoded table, which holds about 40,000 tokens. A table lists the most
/// recently used tokens, because the Go client logs in for each stream.
pub const TABLE_BYTES_MAX: usize = if cfg!(test) { 1_024 } else { 2 << 20 };

/// How many rows are merged while requests wait for the locks.
const MERGE_ROWS: usize = 256;

const MAGIC: &[u8; 4] = b"QTK1";

/// The bytes of the magic, the four numbers and the checksum.
const FRAME_BYTES: usize = 4 + 4 * 8 + 4;

/// The bytes of a row without its user's name: digest, idle time, and length of the name.
const ROW_BYTES: usize = 32 + 8 + 4;

/// The digest, the user and the idle time of valid tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenTable {
    cluster: ClusterId,
    revision: u64,
    /// In a file, the seal of the database beside it. Otherwise 0.
    pub seal: u64,
    /// In a file, the time of the table in milliseconds since 1970. Otherwise 0.
    pub unix_ms: u64,
    rows: Vec<Row>,
}

impl TokenTable {
    /// Lists a member's `wanted` tokens, or its most recently used tokens if none is wanted.
    pub fn of(store: &Shared, cluster: ClusterId, wanted: &[TokenDigest], now: Moment) -> Self {
        let (revision, mut rows) = store.auth().read(|auth| {
            let is_valid = |user: &str, at: u64| {
                mutant!(TableListsRevoked, return true);
                auth.since(user).is_some_and(|since| since.password <= at)
            };
            (auth.revision(), store.tokens().list(wanted, now, is_valid))
        });
        rows.sort_unstable_by_key(|row| row.idle);
        let mut room = TABLE_BYTES_MAX - FRAME_BYTES;
        rows.retain(|row| {
            room.checked_sub(ROW_BYTES + row.user.len()).map(|rest| room = rest).is_some()
        });
        Self { cluster, revision, seal: 0, unix_ms: 0, rows }
    }

    /// Gives the tokens to a member, if the table is valid there. `at` must not be later than the
    /// time of the table, so for a peer's table it is the time at which the request was sent.
    pub fn merge_into(&self, store: &Shared, cluster: ClusterId, at: Moment) {
        for rows in self.rows.chunks(MERGE_ROWS).filter(|_| self.cluster == cluster) {
            store.auth().read(|auth| {
                let is_current = self.revision == auth.revision();
                mutant!(MergeOldTable, let is_current = true);
                if is_current && auth.is_enabled() {
                    store.tokens().merge(rows, auth.revision(), at);
                }
            });
        }
    }

    /// Adds `time` to all idle times.
    pub fn add_idle_time(&mut self, time: Duration) {
        self.rows.iter_mut().for_each(|row| row.idle = row.idle.saturating_add(time));
    }

    /// Whether the table lists no token.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Encodes the table for a peer or a file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        for number in [self.cluster.get(), self.revision, self.seal, self.unix_ms] {
            bytes.put_u64(number);
        }
        for Row { digest, user, idle } in &self.rows {
            bytes.put_slice(&digest.0);
            bytes.put_u64(u64::try_from(idle.as_nanos()).unwrap_or(u64::MAX));
            bytes.put_u32(user.len() as u32);
            bytes.put_slice(user.as_bytes());
        }
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes
    }

    /// Decodes a table. Returns `None` if the bytes are damaged, or are something else.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (checked, sum) = bytes.split_last_chunk()?;
        let is_intact = crc32c::crc32c(checked) == u32::from_be_bytes(*sum);
        let mut rest = checked.strip_prefix(MAGIC).filter(|_| is_intact)?;
        let [cluster, revision, seal, unix_ms] = [(); 4].map(|()| rest.try_get_u64().ok());
        let mut rows = Vec::new();
        while !rest.is_empty() {
            let digest = TokenDigest(rest.split_off(..32)?.try_into().ok()?);
            let idle = Duration::from_nanos(rest.try_get_u64().ok()?);
            let length = rest.try_get_u32().ok()? as usize;
            let user = str::from_utf8(rest.split_off(..length)?).ok()?.into();
            rows.push(Row { digest, user, idle });
        }
        let cluster = ClusterId(cluster?);
        Some(Self { cluster, revision: revision?, seal: seal?, unix_ms: unix_ms?, rows })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::authpb;
    use storage::bolt;
    use storage::disk::SimDisk;

    use super::*;
    use crate::auth::Since;
    use crate::{Store, StoreOptions};

    const CLUSTER: ClusterId = ClusterId(1);

    /// A member at an auth revision, whose user ann has the tokens "0", "1" and so on.
    fn member(revision: u64, tokens: u64) -> Arc<Shared> {
        let store = Store::open(empty_database(), StoreOptions::default(), Moment::default());
        let store = store.unwrap().handle();
        store.auth().write(|auth| {
            auth.insert_user("ann".into(), authpb::User::default(), Since::at(1));
            (auth.is_enabled, auth.revision) = (true, revision);
        });
        for number in 0..tokens {
            let now = Moment::from_nanos(number);
            store.tokens().caught_up(now);
            store.tokens().assign(&number.to_string(), "ann", revision, now);
        }
        store
    }

    impl TokenTable {
        fn digests(&self) -> impl Iterator<Item = TokenDigest> {
            self.rows.iter().map(|row| row.digest)
        }
    }

    fn empty_database() -> bolt::View {
        let disk = SimDisk::new(0);
        bolt::Database::open(&disk, "/db".as_ref(), <_>::default()).unwrap().view()
    }

    #[test]
    fn a_table_counts_only_in_its_cluster_and_at_its_auth_revision() {
        let now = Moment::default();
        let table = TokenTable::of(&member(5, 1), CLUSTER, &[], now);
        for (cluster, revision) in [(1, 4), (1, 5), (1, 6), (2, 5)] {
            let store = member(revision, 0);
            table.merge_into(&store, ClusterId(cluster), now);
            let is_known = store.tokens().login(TokenDigest::of("0"), now).is_some();
            assert_eq!(is_known, (cluster, revision) == (1, 5), "{cluster} {revision}");
        }
    }

    #[test]
    fn a_full_table_has_the_newest_tokens_and_others_can_be_asked_for() {
        let (store, now, oldest) = (member(5, 50), Moment::from_nanos(50), TokenDigest::of("0"));
        store.tokens().login(TokenDigest::of("1"), now).unwrap();
        let table = TokenTable::of(&store, CLUSTER, &[], now);
        assert!(table.encode().len() <= TABLE_BYTES_MAX);
        let newest = [1].into_iter().chain((31..50).rev());
        assert!(table.digests().eq(newest.map(|number| TokenDigest::of(&number.to_string()))));
        let wanted = [oldest, TokenDigest::of("forged")];
        assert!(TokenTable::of(&store, CLUSTER, &wanted, now).digests().eq([oldest]));
    }

    #[test]
    fn a_damaged_table_is_rejected() {
        let table = TokenTable::of(&member(5, 3), CLUSTER, &[], Moment::from_nanos(9));
        let bytes = table.encode();
        assert_eq!(TokenTable::decode(&bytes), Some(table));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(TokenTable::decode(&flipped), None);
            // With a correct checksum, only the end of a row is a valid end.
            let mut cut = bytes[..at].to_vec();
            cut.put_u32(crc32c::crc32c(&cut));
            let excess = cut.len().checked_sub(FRAME_BYTES).map(|rows| rows % (ROW_BYTES + 3));
            assert_eq!(TokenTable::decode(&cut).is_some(), excess == Some(0), "{at}");
        }
    }
}
