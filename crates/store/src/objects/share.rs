//! Shares: what one team lets another name.

use std::sync::Arc;

use model::{
    cluster::Cluster,
    request::Response,
    share::{MAX_SHARES, Resource, Share, ShareSpec},
};

use super::{Access, Rules, as_declared};
use crate::Store;

impl Rules for ShareSpec {
    const MOST: usize = MAX_SHARES;
    type Kept = Share;

    fn all(store: &Store) -> &[Share] {
        store.cluster().map_or(&[], |cluster| &cluster.shares)
    }

    fn list(cluster: &mut Cluster) -> &mut Arc<Vec<Share>> {
        &mut cluster.shares
    }

    fn access(old: Option<&Share>, new: Option<&Self>) -> Access {
        let spec = new.or(old.map(|old| &old.spec));
        Access::Owner(spec.and_then(|spec| spec.name.parse::<Resource>().ok()))
    }

    fn view(store: &Store) -> Response {
        as_declared(Self::all(store))
    }
}
