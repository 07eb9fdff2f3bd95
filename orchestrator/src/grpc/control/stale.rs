//! A deployment and a change of a node name no generation: the leader makes the new declaration of
//! the stored one. If another entry changes that object first, such as the pin of an image, the log
//! rejects the command as stale. The caller has decided nothing on the old state, so the request is
//! admitted again.

use model::{
    request::{ApiError, ErrorCode, Reply, Request},
    status::ReasonCode,
};

use super::{Call, Control};

/// So often a request is admitted before its caller is told of the conflict.
const ATTEMPTS: usize = 8;
/// From one attempt's request id to the next; far from those of clients that count.
const ID_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

impl Control {
    /// The one answer to a call, which is admitted again while it is stale by no fault of its caller.
    pub(super) async fn once_unless_stale(&self, call: &mut Call) -> Result<Reply, ApiError> {
        // A call that was handed on is repeated where it came in.
        let repeats = call.raw.on_behalf_of.is_empty()
            && matches!(call.request, Request::Deploy { .. } | Request::UpdateNode { .. });
        let is_stale =
            |error: &ApiError| error.code == ErrorCode::Conflict && error.has(ReasonCode::GenerationChanged);
        for _ in 1..ATTEMPTS {
            match self.once(call).await {
                Err(error) if repeats && is_stale(&error) => {}
                answer => return answer,
            }
            // The log remembers the rejection by its id. The next id is computed, not drawn, so that
            // a client's own retry comes to the attempt that was applied.
            if call.raw.request_id != 0 {
                call.raw.request_id = call.raw.request_id.wrapping_add(ID_STEP);
            }
        }
        self.once(call).await
    }
}
