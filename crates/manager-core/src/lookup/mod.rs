//! Small helpers that several parts use.

pub(crate) mod volumes;

use model::{
    command::Rejection,
    request::{ApiError, ErrorCode},
    status::Message,
};

/// A reference that names nothing is "not found", not a rejection by the state.
pub(crate) fn not_found(kind: &str, name: &str) -> ApiError {
    Rejection::Missing { kind: kind.into(), name: name.into() }.into()
}

pub(crate) fn to_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

pub(crate) fn conflict(message: Message) -> ApiError {
    ApiError::new(ErrorCode::Conflict, message)
}
