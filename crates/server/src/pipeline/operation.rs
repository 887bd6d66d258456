//! Takes one request through the checks of the pipeline.

use std::sync::Arc;

use bytes::Bytes;
use grpc::method::{Kind, Method};
use node::requests::Rejected;
use node::requests::plan::{Refusal, Request};

use super::authorize::{Authority, Verdict, authorize};
use super::{Permit, Pipeline};
use crate::audit::{Name, Outcome, Record};
use crate::auth::Caller;
use crate::limits::Meter;
use crate::top::access::Finished;

/// The state of a request from its arrival until its audit line is written.
pub(crate) struct Operation {
    /// The permit, which is handed out only after all checks have passed.
    permit: Permit,
    name: Name,
    record: Option<Box<Record>>,
    authority_user: Option<Arc<str>>,
    /// The account that the response is charged to, if the user has a rate limit.
    meter: Option<Meter>,
}

impl Operation {
    pub(crate) fn new(pipeline: Pipeline, caller: Caller, name: Name) -> Self {
        let permit = Permit { pipeline, caller, auth_info: None, checked_at: 0 };
        Self { permit, name, record: None, authority_user: None, meter: None }
    }

    /// Creates another operation for the same caller, for one request within a stream.
    pub(crate) fn sibling(&self) -> Self {
        Self::new(self.permit.pipeline.clone(), self.permit.caller.clone(), self.name)
    }

    pub(crate) fn pipeline(&self) -> &Pipeline {
        &self.permit.pipeline
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.permit.caller
    }

    /// The user that the [`Authority`] identified, such as a v2 user. A v3 user of the same request
    /// is a different account, even if it has the same name.
    pub(crate) fn authority_user(&self) -> Option<&Arc<str>> {
        self.authority_user.as_ref()
    }

    pub(crate) fn method(&self) -> Method {
        self.name.method
    }

    /// Runs all checks on a request. `message` is the encoded request.
    pub(crate) async fn admit(
        &mut self,
        request: &dyn Request,
        message: &Bytes,
    ) -> Result<&Permit, Rejected> {
        let api = &self.permit.pipeline.0;
        self.permit.checked_at = api.store.auth().changes();
        let is_guarded =
            api.auditor.is_some() || api.limits.is_some() || api.store.auth().is_enabled();
        if !is_guarded && self.permit.plan(request).is_ok() {
            return Ok(&self.permit);
        }
        Box::pin(self.admit_by(None, request, message)).await
    }

    /// Like [`Self::admit`], but `authority` first checks additional credentials.
    pub(crate) async fn admit_by(
        &mut self,
        authority: Option<&dyn Authority>,
        request: &dyn Request,
        message: &Bytes,
    ) -> Result<&Permit, Rejected> {
        self.begin(request, message);
        self.permit.checked_at = self.permit.store.auth().changes();
        let planned = self.permit.plan(request);
        let Verdict { user, result } = match &planned {
            // As in etcd, a malformed request fails validation before any permission is checked.
            Err(Refusal::Because(reason)) => {
                Verdict { user: self.presented_user(), result: Err(reason.clone()) }
            }
            _ => self.authorize(authority, request).await,
        };
        if let Some(record) = &mut self.record {
            record.user = Arc::clone(&user);
        }
        let permit = &self.permit;
        if let Some(limits) = &permit.limits {
            let payer = self.payer(user, request, result.is_ok());
            match &result {
                Ok(()) => self.meter = limits.pace(permit, &payer, request, message.len()).await?,
                Err(_) => limits.slow_refusal(permit, &payer, request).await,
            }
        }
        result?;
        if let Err(refusal) = planned {
            return Err(permit.refuse(refusal).await);
        }
        if let (Some(auditor), Some(record)) = (&permit.auditor, &mut self.record) {
            auditor.approve(record).await?;
        }
        Ok(permit)
    }

    /// Admits a request with an unbounded stream of responses, such as a new watcher. The audit
    /// line is written immediately. The responses are not charged, because the client does not
    /// control their rate.
    pub(crate) async fn subscribe(
        mut self,
        request: &dyn Request,
        message: &Bytes,
    ) -> Result<Permit, Rejected> {
        let admitted = self.admit(request, message).await.map(Permit::for_long_call);
        self.end_with(&admitted);
        admitted
    }

    /// Admits a bidirectional stream, whose requests must then be admitted one by one through
    /// [`Self::sibling`]. Returns `None` for any other kind of call.
    pub(crate) fn admit_stream(&self) -> Option<&Permit> {
        (self.name.method.info().kind == Kind::BidiStream).then_some(&self.permit)
    }

    /// Starts the audit record. An entry point calls this directly for a request that it rejects
    /// itself.
    pub(crate) fn begin(&mut self, request: &dyn Request, message: &Bytes) {
        if self.permit.auditor.is_some() {
            let record = Record::new(self.name, &self.permit.caller, request, message);
            self.record = Some(Box::new(record));
        }
    }

    /// Starts the audit record for a stream that is rejected before its first request.
    pub(crate) fn begin_without_request(&mut self) {
        if self.permit.auditor.is_some() {
            self.record = Some(Box::new(Record::of_caller(self.name, &self.permit.caller)));
        }
    }

    async fn authorize(
        &mut self,
        authority: Option<&dyn Authority>,
        request: &dyn Request,
    ) -> Verdict {
        let (api, caller) = (&self.permit.pipeline.0, &self.permit.caller);
        let first = match authority {
            Some(authority) => {
                let verdict = authority.authorize(api, caller).await;
                self.authority_user = Some(Arc::clone(&verdict.user));
                verdict
            }
            None if request.ignores_credentials() => {
                Verdict { user: self.presented_user(), result: Ok(()) }
            }
            None => Verdict { user: Arc::default(), result: Ok(()) },
        };
        if first.result.is_err() || request.ignores_credentials() {
            return first;
        }
        let Verdict { user, result } = authorize(api, caller, request).await;
        let user = if user.is_empty() { first.user } else { user };
        Verdict { user, result: result.map(|auth_info| self.permit.auth_info = auth_info) }
    }

    /// The user that the caller's token or certificate names, for requests without a permission
    /// check.
    fn presented_user(&self) -> Arc<str> {
        self.permit.auth.known_user(&self.permit, &self.permit.caller)
    }

    /// The user whose rate limit applies. A login with the correct password is charged to the user
    /// who logs in. A caller without a user is charged to the name in its certificate.
    fn payer(&self, user: Arc<str>, request: &dyn Request, is_permitted: bool) -> Arc<str> {
        if is_permitted && self.name.method == Method::Authenticate {
            return request.subject().user.into();
        }
        match self.permit.caller.certificate() {
            Some(name) if user.is_empty() => Arc::clone(name),
            _ => user,
        }
    }

    /// The account that the response is charged to, if the user has a rate limit.
    pub(crate) fn meter(&self) -> Option<&Meter> {
        self.meter.as_ref()
    }

    /// Offers a unary request that has ended to the viewers of the slowest requests.
    pub(crate) fn record_duration(&self, request: &Finished<'_>) {
        self.permit.top.record_duration(self.permit.client(), request);
    }

    /// The audit record, so that a handler can add facts that are known only after execution.
    pub(crate) fn record(&mut self) -> Option<&mut Record> {
        self.record.as_deref_mut()
    }

    /// Like [`Self::end`], for a result that has no details beyond its status.
    pub(crate) fn end_with<T>(&mut self, result: &Result<T, Rejected>) {
        if self.record.is_some() {
            self.end(&Outcome::of(&result.as_ref().map_err(|reason| reason.clone().into())));
        }
    }

    /// Writes the audit line, unless it has already been written.
    pub(crate) fn end(&mut self, outcome: &Outcome<'_>) {
        if let (Some(mut record), Some(auditor)) = (self.record.take(), &self.permit.auditor) {
            // The user is unset if the operation ended before authorization, or if authentication
            // was enabled afterwards.
            if record.user.is_empty() && record.name.is_v3() {
                record.user = self.presented_user();
            }
            auditor.end(&record, outcome);
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.end_with(&Err::<(), _>(Rejected::Canceled));
    }
}
