//! Connects admitted requests to `top`: who sent a request, and what a viewer may see.

use node::requests::Rejected;
use node::requests::plan::Request;

use super::Permit;
use crate::features::top::access::Access;
use crate::features::top::{Client, Scope};

impl Permit {
    /// The sender of the request, as authorization identified it.
    pub(super) fn client(&self) -> Client<'_> {
        Client { user: self.grant.principal.user().map(|user| &**user), caller: &self.caller }
    }

    /// Counts the caller's traffic. Call this only if `top` is active.
    pub(crate) fn record_traffic(&self, accesses: &[Access<'_>]) {
        self.pipeline.0.top.record(self.client(), accesses);
    }

    /// The caller's user name. Empty while authentication is disabled.
    pub(crate) fn user_name(&self) -> &str {
        self.client().user.unwrap_or_default()
    }

    /// The traffic that the user of a long call may see now.
    pub(crate) async fn traffic_scope(&self, request: &dyn Request) -> Result<Scope, Rejected> {
        let readable = self.readable(request).await?;
        Ok(match readable.is_all() {
            true => Scope::Root,
            false => Scope::User(self.user_name().into(), readable),
        })
    }
}
