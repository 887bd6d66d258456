//! Reports database damage that a request has run into.
//!
//! A read cannot continue in an inconsistent database, so the client has to ask another member. The
//! handler reports the damage here, and the member then repairs itself or exits.

use base::Generation;
use grpc::Status;
use node::requests::{Code, Rejected};
use storage::bolt;
use store::{ReadError, TxnError};
use tokio::sync::mpsc;

/// Converts read errors to statuses for clients, and reports any damage to the member.
#[derive(Clone)]
pub(crate) struct DamageReporter(mpsc::Sender<(Generation, String)>);

impl DamageReporter {
    /// Creates a reporter and the receiver for its reports.
    pub(crate) fn new() -> (Self, mpsc::Receiver<(Generation, String)>) {
        let (reports, reported) = mpsc::channel(1);
        (Self(reports), reported)
    }

    /// The status for a failed read or read-only transaction.
    pub(crate) fn status(&self, error: impl Into<TxnError>) -> Status {
        self.rejected(error).into()
    }

    /// Converts a read error to a rejection, and reports the error if it indicates damage.
    pub(crate) fn rejected(&self, error: impl Into<TxnError>) -> Rejected {
        match error.into() {
            TxnError::Refused(error) => error.into(),
            TxnError::Read(error) => {
                if let ReadError::Damaged(damage) = &error {
                    self.report(damage.generation(), damage.to_string());
                }
                error.into()
            }
        }
    }

    /// The status for a snapshot whose pages cannot be read.
    pub(crate) fn unreadable(&self, error: &bolt::Error) -> Status {
        if !error.is_corrupt() {
            return Status::new(Code::Unknown, error.to_string());
        }
        self.report(error.generation(), error.to_string());
        Status::new(Code::Unavailable, error.to_string())
    }

    fn report(&self, file: Generation, what: String) {
        // If a report is already queued, another report adds nothing.
        drop(self.0.try_send((file, what)));
    }
}
