//! Reads the latest revision while compactions may invalidate the view.

use node::requests::Rejected;
use store::{TxnError, View};

use crate::state::core::Core;

/// How often a read of the latest revision is retried because a compaction invalidated its view.
pub(crate) const NEWER_VIEWS_MAX: usize = 8;

/// Runs `read` on the latest view, and retries on a newer view if a compaction invalidated the
/// first.
pub(crate) fn with_newest_view<T, E: Into<TxnError>>(
    core: &Core,
    mut read: impl FnMut(&View) -> Result<T, E>,
) -> Result<T, Rejected> {
    let mut tries = 0;
    loop {
        let view = core.store.view();
        let rejected = match read(&view) {
            Ok(result) => return Ok(result),
            Err(error) => core.damage.rejected(error),
        };
        tries += 1;
        let overtaken = rejected == Rejected::Compacted
            && core.store.view().compact_revision() > view.compact_revision();
        if !overtaken || tries > NEWER_VIEWS_MAX {
            return Err(rejected);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::etcdserverpb::{CompactionRequest, RangeRequest};
    use tokio::runtime::Handle;

    use super::*;
    use crate::requests::api::Api;
    use crate::tests::{apply, put, with_member};

    /// Reads a key. A compaction overtakes the first `losses` attempts.
    fn read(api: &Api, mut losses: usize) -> Result<(), Rejected> {
        with_newest_view(api, |view| {
            if losses > 0 {
                losses -= 1;
                Handle::current().block_on(async {
                    apply(api, put("a")).await;
                    let revision = api.store.revision().get();
                    apply(api, CompactionRequest { revision, physical: false }).await;
                });
            }
            view.range(&RangeRequest { key: "a".into(), ..<_>::default() }, &mut |_| {}).map(drop)
        })
    }

    #[tokio::test]
    async fn a_read_fails_only_while_compactions_keep_overtaking_it() {
        with_member(<_>::default(), async |api| {
            let api = Arc::clone(api);
            let reads = move || [1, 0].map(|excess| read(&api, NEWER_VIEWS_MAX + excess));
            let results = tokio::task::spawn_blocking(reads).await.unwrap();
            assert_eq!(results, [Err(Rejected::Compacted), Ok(())]);
        })
        .await;
    }
}
