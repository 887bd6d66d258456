//! Computes the [`Origin`] of a restored database.

pub use node::origin::Origin;
use store::{ReadError, Store};

/// The origin of a store that has applied no entry since its restore. Reads every row.
pub fn of(store: &Store) -> Result<Origin, ReadError> {
    let view = store.handle().view();
    Ok(Origin { revision: view.revision().get(), digest: view.digest()?.0 })
}
