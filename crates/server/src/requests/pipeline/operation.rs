//! Takes one request through the checks of the pipeline.

use std::sync::Arc;

use bytes::Bytes;
use grpc::Status;
use grpc::method::Method;
use node::requests::Rejected;
use node::requests::authorization::{Grant, Purpose, Waited};
use node::requests::plan::{Rejection, Request};
use peer::BoxFuture;
use process::rejection::{Cause, Fields};

use super::write::{check_plan, plan};
use super::{Permit, Pipeline, V2Check, WatchPermit};
use crate::access::audit::{Name, Outcome, Record};
use crate::access::auth::Caller;
use crate::access::limits::Meter;
use crate::access::rejections;
use crate::features::top::access::Finished;
use crate::requests::api::Api;

/// Checks a password: that of a login, or that of a v2 user.
pub(crate) trait Authority: Sync {
    fn authorize<'a>(&'a self, api: &'a Api, caller: &'a Caller) -> BoxFuture<'a, Verdict>;
}

/// The user that a valid password names, and whether the request is permitted.
pub(crate) type Verdict = (Arc<str>, Result<Option<V2Check>, Rejected>);

/// The state of a request from its arrival until its audit line is written.
pub(crate) struct Operation {
    /// The permit, which is handed out only after all checks have passed.
    permit: Permit,
    name: Name,
    record: Option<Box<Record>>,
    /// The account that the response is charged to, if the user has a rate limit.
    meter: Option<Meter>,
    /// Whether the log already explains why the request was rejected.
    is_explained: bool,
}

impl Operation {
    pub(crate) fn new(pipeline: Pipeline, caller: Caller, name: Name) -> Self {
        let permit = Permit {
            pipeline,
            caller,
            method: name.method,
            grant: Grant::default(),
            v2_check: None,
        };
        Self { permit, name, record: None, meter: None, is_explained: false }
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
        if api.auditor.is_none()
            && api.limits.is_none()
            && let Some(grant) = Grant::while_disabled(&api.store)
            && plan(api, request).is_ok()
        {
            self.permit.grant = grant;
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
        let planned = plan(&self.permit.pipeline.0, request);
        let (user, result) = match &planned {
            // As in etcd, a malformed request fails validation before any permission is checked.
            Err(Rejection::Because(reason)) => (self.permit.presented_user(), Err(reason.clone())),
            _ => self.authorize(authority, request).await,
        };
        if let Some(record) = &mut self.record {
            record.user = Arc::clone(&user);
        }
        let api = &self.permit.pipeline.0;
        if let Some(limits) = &api.limits {
            let payer = self.payer(user, request, result.is_ok());
            match &result {
                Ok(()) => match limits.pace(api, &payer, request, message.len()).await {
                    Ok(meter) => self.meter = meter,
                    Err(reason) => {
                        self.log(rejections::RATE, &payer, |fields| fields);
                        self.is_explained = true;
                        return Err(reason);
                    }
                },
                Err(_) => limits.slow_refusal(api, &payer, request).await,
            }
        }
        result?;
        if planned.is_err() {
            check_plan(api, request).await?;
        }
        if let (Some(auditor), Some(record)) = (&api.auditor, &mut self.record) {
            auditor.approve(record).await?;
        }
        Ok(&self.permit)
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

    /// Opens a watch stream, whose watchers are then admitted one by one through [`Self::sibling`].
    pub(crate) fn open_watch(&self) -> Option<(Arc<Api>, WatchPermit)> {
        let (api, permit) = (Arc::clone(&self.pipeline().0), self.permit.clone());
        let permit = WatchPermit { permit, checked_at: api.store.auth().changes() };
        (self.name.method == Method::Watch).then_some((api, permit))
    }

    /// Starts the audit record. An entry point calls this directly for a request that it rejects
    /// itself.
    pub(crate) fn begin(&mut self, request: &dyn Request, message: &Bytes) {
        if self.pipeline().0.auditor.is_some() {
            let record = Record::new(self.name, &self.permit.caller, request, message);
            self.record = Some(Box::new(record));
        }
    }

    /// Starts the audit record for a stream that is rejected before its first request.
    pub(crate) fn begin_without_request(&mut self) {
        if self.pipeline().0.auditor.is_some() {
            self.record = Some(Box::new(Record::of_caller(self.name, &self.permit.caller)));
        }
    }

    async fn authorize(
        &mut self,
        authority: Option<&dyn Authority>,
        request: &dyn Request,
    ) -> (Arc<str>, Result<(), Rejected>) {
        let (permit, mut user) = (&mut self.permit, None);
        if let Some(authority) = authority {
            match authority.authorize(&permit.pipeline.0, &permit.caller).await {
                (name, Ok(check)) => (user, permit.v2_check) = (Some(name), check),
                (name, Err(reason)) => return (name, Err(reason)),
            }
        }
        let result = permit.authorize_with(request, Purpose::Serve, &mut Waited::default()).await;
        let result = result.map(|it| permit.grant = it);
        let v3_user = match permit.grant.principal.user() {
            None if user.is_none() || result.is_err() => Some(permit.presented_user()),
            admitted => admitted.cloned(),
        };
        (v3_user.filter(|name| !name.is_empty()).or(user).unwrap_or_default(), result)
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

    /// Logs the error that ends the request, if a setting or a limit has caused it. `details`
    /// describes the request, and runs only for a line that is written.
    #[cold]
    pub(crate) fn log_rejection(&self, status: &Status, details: impl FnOnce(Fields) -> Fields) {
        let of_keys = || rejections::of_key_access(self.name.method, status);
        let cause = rejections::of_status(status).or_else(of_keys);
        let Some(cause) = cause.filter(|_| !self.is_explained) else { return };
        self.log(cause, &self.permit.presented_user(), |fields| {
            let fields = match rejections::limit(cause, self.pipeline().options()) {
                Some(limit) => details(fields).number("limit", limit),
                None => details(fields),
            };
            fields.text("error", &status.message)
        });
    }

    fn log(&self, cause: Cause, user: &str, details: impl FnOnce(Fields) -> Fields) {
        let method = self.name.method.info().path;
        self.caller().origin().log(cause, user, |fields| details(fields.text("method", method)));
    }

    /// The account that the response is charged to, if the user has a rate limit.
    pub(crate) fn meter(&self) -> Option<&Meter> {
        self.meter.as_ref()
    }

    /// Offers a unary request that has ended to the viewers of the slowest requests.
    pub(crate) fn record_duration(&self, request: &Finished<'_>) {
        self.pipeline().0.top.record_duration(self.permit.client(), request);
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
        if let (Some(mut record), Some(auditor)) = (self.record.take(), &self.pipeline().0.auditor)
        {
            // The user is unset if the operation ended before authorization, or if authentication
            // was enabled afterwards.
            if record.user.is_empty() && record.name.is_v3() {
                record.user = self.permit.presented_user();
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
