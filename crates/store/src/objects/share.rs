//! Shares: what one team lets another name.

use model::{
    access::share::{MAX_SHARES, Resource, Share, ShareSpec, all_teams},
    cluster::{Cluster, table::Table},
    request::Response,
};

use super::{Access, Rules, as_declared};
use crate::{Store, write::Writer};

impl Rules for ShareSpec {
    const MOST: usize = MAX_SHARES;
    type Kept = Share;

    fn all(store: &Store) -> &[Share] {
        store.cluster().map_or(&[], |cluster| &cluster.shares)
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Share> {
        &mut cluster.shares
    }

    fn access(old: Option<&Share>, new: Option<&Self>) -> Access {
        let spec = new.or(old.map(|old| &old.spec));
        Access::Owner(spec.and_then(|spec| spec.name.parse::<Resource>().ok()))
    }

    fn view(store: &Store) -> Response {
        // Shares of 0.3 are listed in the form that can be applied again.
        let mut shares = Self::all(store).to_vec();
        for share in shares.iter_mut().filter(|share| share.spec.with.is_empty()) {
            share.spec.with.push(all_teams());
        }
        as_declared(&shares)
    }
}

/// A share ends with what it is about: the next one of that name may be another team's.
pub(super) fn end_share(cluster: &mut Cluster, resource: &Resource) {
    cluster.shares.remove(&resource.to_string());
}

impl Writer<'_> {
    /// [`end_share`], if there is one.
    pub(crate) fn unshare(&mut self, resource: &Resource) {
        if let Some(mut cluster) = self.store.share(resource).and_then(|_| self.next_cluster().ok()) {
            end_share(&mut cluster, resource);
            self.put_cluster(cluster);
        }
    }
}
