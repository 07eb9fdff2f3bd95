//! Arguments of the commands about credentials and permissions.

pub(crate) mod authority;
pub(crate) mod deploy_token;
pub(crate) mod login;
pub(crate) mod pipeline;
pub(crate) mod policy;
pub(crate) mod share;
pub(crate) mod user;
