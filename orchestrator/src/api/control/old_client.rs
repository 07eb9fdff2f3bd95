//! An `orchctl` of 0.2 changes a service or a policy by reading it and sending it back whole,
//! without the settings that it does not know.

use std::sync::Arc;

use model::{
    cluster::{Object, ObjectKind},
    compat,
    request::{ApiError, Consistency, ErrorCode, Reply, Request, Response},
};

use super::{Asker, Call, Control};

impl Control {
    /// The one answer to a call of any client.
    pub(super) async fn once_for_its_version(&self, call: &mut Call) -> Result<Reply, ApiError> {
        // A call that was handed on is looked at where it came in.
        if !call.raw.version.is_empty() || !call.raw.on_behalf_of.is_empty() {
            return self.once_unless_stale(call).await;
        }
        self.loses_nothing(call).await?;
        let mut reply = self.once_unless_stale(call).await?;
        if let Response::Service(view) = &mut reply.response {
            compat::shorten_tries(Arc::make_mut(&mut view.service.spec));
        }
        Ok(reply)
    }

    /// # Errors
    /// The call is such a change, and would drop a setting. What is changed after this look makes
    /// it fail by its generation.
    async fn loses_nothing(&self, call: &Call) -> Result<(), ApiError> {
        let (name, read) = match &call.request {
            Request::UpdateService { service, spec, .. } => {
                (&spec.name, Request::GetService(service.clone()))
            }
            Request::Put { object: Object::Policy(spec), .. } => {
                (&spec.name, Request::List(ObjectKind::Policy))
            }
            _ => return Ok(()),
        };
        let who = Asker { peer: call.peer.clone(), token: call.token.clone(), request_id: None };
        let read = self.answer(&who, &read, Consistency::Linearizable).await;
        let unknown = match read.map(|reply| reply.response) {
            Ok(Response::Service(view)) => compat::unknown_to_old_client(&view.service.spec),
            Ok(Response::Policies(all)) => {
                let own = all.iter().find(|policy| policy.spec.name == *name);
                own.and_then(|policy| compat::policy_unknown_to_old_client(&policy.spec))
            }
            Err(error) if error.code == ErrorCode::Unavailable => return Err(error),
            // The change itself is refused for it, and that is recorded.
            _ => None,
        };
        let Some(what) = unknown else { return Ok(()) };
        let message = format!(
            "\"{name}\" has a setting that this orchctl does not know and would drop ({what}): upgrade orchctl"
        );
        Err(ApiError::new(ErrorCode::Invalid, message))
    }
}
