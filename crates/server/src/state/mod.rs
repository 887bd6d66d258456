//! The running member as all higher layers see it: `Core`, and the ways to read its status, its
//! member list, its data and its changes.
//!
//! *Absent.* Permissions. A request reaches this state only through `requests::pipeline`.

pub(crate) mod core;
pub(crate) mod damage;
pub(crate) mod diverged;
pub(crate) mod feed;
pub(crate) mod members;
pub(crate) mod newest_view;
pub(crate) mod status;
