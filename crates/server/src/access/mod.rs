//! The checks that a request passes: authentication, the audit log, and the limits on users and
//! prefixes. `requests::pipeline` applies them.

pub(crate) mod audit;
pub(crate) mod auth;
pub(crate) mod limits;
pub(crate) mod rejections;
