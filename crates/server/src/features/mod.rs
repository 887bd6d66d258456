//! Features that keep state beside the member, such as the continuous backup, the corruption checks
//! and the traffic counts of `top`.

pub(crate) mod backup;
pub(crate) mod corruption;
pub(crate) mod exit_report;
pub(crate) mod future_watch;
pub(crate) mod native;
pub(crate) mod overview_state;
pub(crate) mod rehearsal;
pub(crate) mod top;
