//! Answers and errors of the control API, to and from what gRPC carries.

use model::{
    id::MemberId,
    message,
    request::{ApiError, ErrorCode, Reply},
};
use proto::{
    codec::{self, Message as _},
    v1::{CallReply, call_reply::Outcome},
};
use tonic::{Code, Status};

pub(super) fn unreachable_leader(member: MemberId, address: &str, status: &Status) -> ApiError {
    let why = rpc::tls::TlsError::in_chain(status).map_or(status.message().to_owned(), |e| e.to_string());
    ApiError::new(ErrorCode::Unavailable, message!(LeaderUnreachable { member, address, detail: why }))
}

pub(super) fn malformed(error: codec::CodecError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Why a stream that was open ends.
pub(super) fn refused_status(error: ApiError) -> Status {
    match error.code {
        ErrorCode::Denied => Status::permission_denied(error.to_string()),
        ErrorCode::Unauthenticated => Status::unauthenticated(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    }
}

pub(super) fn refused(error: ApiError) -> Status {
    Status::resource_exhausted(error.to_string())
}

pub(super) fn status_of(error: ApiError) -> Status {
    Status::unavailable(error.to_string())
}

pub(super) fn error_of(status: Status) -> ApiError {
    let code = match status.code() {
        Code::Unauthenticated => ErrorCode::Unauthenticated,
        Code::PermissionDenied => ErrorCode::Denied,
        Code::InvalidArgument => ErrorCode::Invalid,
        Code::ResourceExhausted => ErrorCode::Exhausted,
        Code::Internal => ErrorCode::Internal,
        _ => ErrorCode::Unavailable,
    };
    ApiError::new(code, message!(TransportRefused { detail: status.message() }))
}

pub(super) fn to_reply(result: Result<Reply, ApiError>) -> CallReply {
    let outcome = match result {
        Ok(reply) => Outcome::Reply(reply.to_bytes()),
        Err(error) => Outcome::Error(error.to_bytes()),
    };
    CallReply { outcome: Some(outcome) }
}

/// In bytes.
pub(super) fn weight(reply: &CallReply) -> usize {
    match &reply.outcome {
        Some(Outcome::Reply(bytes) | Outcome::Error(bytes)) => bytes.len(),
        None => 0,
    }
}

pub(super) fn of_reply(reply: CallReply) -> Result<Reply, ApiError> {
    let internal = |error: codec::CodecError| ApiError::internal(error.to_string());
    match reply.outcome {
        Some(Outcome::Reply(bytes)) => Reply::from_bytes(&bytes).map_err(internal),
        Some(Outcome::Error(bytes)) => Err(ApiError::from_bytes(&bytes).map_err(internal)?),
        None => Err(ApiError::internal("an empty answer")),
    }
}
