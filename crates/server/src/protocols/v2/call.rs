//! Takes a v2 request through the pipeline.

use bytes::Bytes;
use grpc::method::Method as Rpc;
use grpc::{Body, Source, Status};
use http::{Method, Response, header};
use hyper::Request;
use node::requests::Rejected;
use node::requests::plan::{self, RateClass, Subject, Way};
use store::auth::need::Judge;
use store::auth::{Need, Right};
use store::{ApplyError, Shared};

use super::access::{Credentials, Permission};
use crate::access::audit::{self, Name, Outcome};
use crate::access::auth::{CallOrigin, Caller};
use crate::requests::pipeline::{Operation, Permit, Pipeline};

/// The description of a v2 request that the pipeline needs for its checks.
pub(super) struct Demand<'a> {
    /// The gRPC method with the same effect.
    pub(super) method: Rpc,
    pub(super) permission: Permission,
    /// The normalized key that the store accesses, which may differ from the name that the client
    /// sent.
    pub(super) clean_key: Option<&'a [u8]>,
    /// Whether the request creates a new key inside the directory that it names.
    pub(super) appends: bool,
    pub(super) subject: Subject<'a>,
    /// The equivalent encoded gRPC request, if the rate limit or the audit log needs its size or
    /// value.
    pub(super) message: Bytes,
}

impl Demand<'_> {
    /// Describes a request that needs no permission.
    pub(super) fn open(method: Rpc) -> Self {
        let (subject, message) = Default::default();
        Self {
            method,
            permission: Permission::None,
            clean_key: None,
            appends: false,
            subject,
            message,
        }
    }

    /// Whether the request changes members. Both APIs share the members, so a change needs root in
    /// both.
    fn changes_members(&self) -> bool {
        matches!(self.method, Rpc::MemberAdd | Rpc::MemberRemove | Rpc::MemberUpdate)
    }

    /// Whether the request uses the v2 tree of keys and users, which is unavailable in some
    /// clusters.
    pub(super) fn needs_tree(&self) -> bool {
        !self.changes_members() && !matches!(self.method, Rpc::MemberList | Rpc::Status)
    }
}

impl plan::Request for Demand<'_> {
    fn way(&self) -> Way {
        Way::Here
    }

    fn needs(&self, judge: &mut Judge<'_>) -> Result<(), ApplyError> {
        judge(if self.changes_members() { Need::Root } else { Need::Nothing })
    }

    fn ignores_credentials(&self) -> bool {
        !self.changes_members()
    }

    fn accesses(&self, visit: &mut Judge<'_>) -> Result<(), ApplyError> {
        let Permission::Key { ref key, is_write, is_recursive } = self.permission else {
            return Ok(());
        };
        let right = if is_write { Right::Write } else { Right::Read };
        let key = self.clean_key.unwrap_or(key);
        if !self.appends {
            visit(Need::Keys(right, key, &[]))?;
        }
        if is_recursive || self.appends {
            let (first, end) = plan::line_of(key.strip_suffix(b"/").unwrap_or(key));
            visit(Need::Keys(right, &first, &end))?;
        }
        Ok(())
    }

    fn subject(&self) -> Subject<'_> {
        self.subject
    }

    fn rate_class(&self, _: &Shared) -> RateClass {
        match self.method {
            Rpc::Watch => RateClass::Watch,
            Rpc::MemberList | Rpc::Status => RateClass::Status,
            _ => RateClass::Ordinary,
        }
    }
}

/// A v2 request with its decoded path.
pub(super) struct Call<'a> {
    pub(super) pipeline: &'a Pipeline,
    /// The caller as the v3 API would see it.
    caller: Caller,
    pub(super) path: Vec<u8>,
    pub(super) request: Request<Source>,
    /// The operation in the pipeline. It is set once the request has been parsed.
    pub(super) operation: Option<Operation>,
    /// The reason why the pipeline rejected the request, if it did.
    refusal: Option<Status>,
}

impl<'a> Call<'a> {
    pub(super) fn new(
        pipeline: &'a Pipeline,
        caller: Caller,
        path: Vec<u8>,
        request: Request<Source>,
    ) -> Self {
        Self { pipeline, caller, path, request, operation: None, refusal: None }
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(*self.request.method(), Method::GET | Method::HEAD)
    }

    /// Runs all checks of the pipeline on the request.
    pub(super) async fn admit(&mut self, demand: &Demand<'_>) -> Result<Permit, Rejected> {
        let name = Name { source: audit::Source::V2, method: demand.method };
        let operation = Operation::new(self.pipeline.clone(), self.caller.clone(), name);
        let header = self.request.headers().get(header::AUTHORIZATION);
        let credentials = Credentials { header, demand };
        let operation = self.operation.insert(operation);
        let admitted = operation.admit_by(Some(&credentials), demand, &demand.message).await;
        let admitted = admitted.cloned();
        if matches!(admitted, Err(Rejected::V2PermissionDenied))
            && let Some(record) = operation.record().filter(|record| record.user.is_empty())
        {
            record.claimed_user = credentials.claimed_user().unwrap_or_default();
        }
        admitted.inspect_err(|reason| {
            self.refusal = Some(reason.clone().into());
            self.log_rejection(reason, demand);
        })
    }

    /// Logs the error that ends the request, if a setting or a limit has caused it.
    pub(super) fn log_rejection(&self, reason: &Rejected, demand: &Demand<'_>) {
        let Some(operation) = &self.operation else { return };
        operation.log_rejection(&reason.clone().into(), |fields| {
            fields.key(demand.clean_key).number("request-bytes", demand.message.len())
        });
    }

    pub(super) fn origin(&self) -> &CallOrigin {
        self.caller.origin()
    }

    /// Charges the response to the user's rate limit, and writes the audit line.
    pub(super) fn end(self, response: &Response<Body>) {
        let Some(mut operation) = self.operation else { return };
        if let (Some(meter), Body::Plain(text)) = (operation.meter(), response.body()) {
            meter.charge(text.len());
        }
        operation.end(&Outcome::of_http(response.status(), self.refusal.as_ref()));
    }
}
