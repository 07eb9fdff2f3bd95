//! Silences: what no alert tells of for a while.

use model::{
    access::Verb,
    cluster::{
        Cluster,
        silence::{MAX_SILENCES, Silence, SilenceSpec},
        table::Table,
    },
    request::Response,
    time::ClusterTime,
};

use super::{Access, Rules, as_declared};
use crate::Store;

impl Rules for SilenceSpec {
    const MOST: usize = MAX_SILENCES;
    type Kept = Silence;

    fn all(store: &Store) -> &[Silence] {
        store.cluster().map_or(&[], |cluster| &cluster.silences)
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Silence> {
        &mut cluster.silences
    }

    /// As the alerts that it holds back.
    fn access(_: Option<&Silence>, _: Option<&Self>) -> Access {
        Access::Admin(Verb::Settings)
    }

    fn is_over(kept: &Silence, at: ClusterTime) -> bool {
        kept.spec.until <= at
    }

    fn view(store: &Store) -> Response {
        as_declared(Self::all(store))
    }
}
