//! Serves a request, whichever protocol it came by: the state that handlers share, the pipeline
//! that admits a request, and the requests that involve other members.

pub(crate) mod api;
pub(crate) mod cluster;
pub(crate) mod overview;
pub(crate) mod pipeline;
