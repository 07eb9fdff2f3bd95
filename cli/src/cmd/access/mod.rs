//! Commands about credentials and permissions.

pub(crate) mod authority;
pub(crate) mod dashboard;
pub(crate) mod deploy_token;
pub(crate) mod login;
pub(crate) mod login_method;
pub(crate) mod pipeline;
pub(crate) mod policy;
pub(crate) mod share;
pub(crate) mod token;
pub(crate) mod user;
pub(crate) mod whoami;
