//! The labels by which things belong to a stack. A stack is no object of the cluster.

use std::time::Duration;

use crate::service::ServiceSpec;

/// The stack's name; the label that Docker's tools know.
pub const NAMESPACE: &str = "com.docker.stack.namespace";
/// The deployment that changed a service last: its time, in seconds since 1970.
pub const DEPLOYED: &str = "orch.stack.deployed";
/// A hash of what a service was when the stack was deployed; tells what somebody changed since.
pub const DIGEST: &str = "orch.stack.digest";
/// The services that this deployment declared no more, or as jobs, separated by commas. No rollback
/// brings them back.
pub const REMOVED: &str = "orch.stack.removed";

/// So long at most a removed service runs on for those of its stack that stop before it.
pub const KEPT_FOR_USERS: Duration = Duration::from_secs(300);

/// One deployment of one stack.
pub type Deployment<'a> = (&'a str, &'a str);

/// The deployment that brought a declaration.
pub fn deployment(spec: &ServiceSpec) -> Option<Deployment<'_>> {
    Some((spec.labels.get(NAMESPACE)?, spec.labels.get(DEPLOYED)?))
}
