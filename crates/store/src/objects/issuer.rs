//! Issuers of ID tokens.

use model::{
    access::{
        Verb,
        issuer::{Issuer, IssuerSpec, MAX_ISSUERS},
    },
    cluster::{Cluster, table::Table},
    command::Rejection,
    message,
    request::Response,
};

use super::{Access, Rules};
use crate::{Store, apply::ended};

impl Rules for IssuerSpec {
    const MOST: usize = MAX_ISSUERS;
    type Kept = Issuer;

    fn all(store: &Store) -> &[Issuer] {
        store.issuers()
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Issuer> {
        &mut cluster.issuers
    }

    fn access(_: Option<&Issuer>, _: Option<&Self>) -> Access {
        Access::Admin(Verb::Tokens)
    }

    /// The sessions of its tokens end with it, and when it is another.
    fn settle(old: Option<&Issuer>, new: Option<&Self>, cluster: &mut Cluster) -> Result<(), Rejection> {
        let is_twin = |known: &&Issuer, new: &Self| known.spec.name != new.name && known.spec.url == new.url;
        if let Some(twin) = new.and_then(|new| cluster.issuers.iter().find(|known| is_twin(known, new))) {
            let message = message!(IssuerUrlTaken { issuer: twin.spec.name });
            return Err(Rejection::Conflict(message));
        }
        if let Some(old) = old {
            cluster.sessions = ended(&cluster.sessions, |session| session.issuer == old.spec.name);
        }
        Ok(())
    }

    fn view(store: &Store) -> Response {
        Response::Issuers(store.issuers().iter().map(Issuer::view).collect())
    }
}
