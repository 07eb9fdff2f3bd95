//! Policies: what services may ask for. How they judge a declaration is in `model::policy`.

use model::{
    access::Verb,
    cluster::{Cluster, table::Table},
    policy::{MAX_POLICIES, Policy, PolicySpec},
    request::Response,
};

use super::{Access, Rules};
use crate::Store;

impl Rules for PolicySpec {
    const MOST: usize = MAX_POLICIES;
    type Kept = Policy;

    fn all(store: &Store) -> &[Policy] {
        store.policies()
    }

    /// Without any policy the list stays: what holds by default is judged at apply from the first one on.
    fn table(cluster: &mut Cluster) -> &mut Table<Policy> {
        cluster.policies.get_or_insert_default()
    }

    fn access(_: Option<&Policy>, _: Option<&Self>) -> Access {
        Access::Admin(Verb::Policies)
    }

    fn view(store: &Store) -> Response {
        Response::Policies(store.policies().to_vec())
    }
}
