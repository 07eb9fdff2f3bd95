//! Deploy bindings: which jobs of a pipeline get a session. How they get it is in `apply/pipeline.rs`.

use model::{
    access::{
        Verb,
        binding::{Binding, BindingSpec, MAX_BINDINGS},
        deployer::DeployToken,
    },
    cluster::{Cluster, OfKind, table::Table},
    command::Rejection,
    id::Generation,
    request::Response,
};
use planted::Bug;

use super::{Access, Kept, Rules};
use crate::{Store, apply::ended, resolve::missing, write::Writer};

impl Kept<BindingSpec> for Binding {
    fn new(spec: &BindingSpec, writer: &Writer<'_>) -> Self {
        let (generation, by) = (writer.generation, writer.actor.clone());
        Self { spec: spec.clone(), generation, by, created: writer.at, used: None }
    }

    fn spec(&self) -> &BindingSpec {
        &self.spec
    }

    fn generation(&self) -> Generation {
        self.generation
    }
}

impl Rules for BindingSpec {
    const MOST: usize = MAX_BINDINGS;
    type Kept = Binding;

    fn all(store: &Store) -> &[Binding] {
        store.bindings()
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Binding> {
        &mut cluster.bindings
    }

    fn access(_: Option<&Binding>, _: Option<&Self>) -> Access {
        Access::Admin(Verb::Tokens)
    }

    /// One is never changed, only made and ended; its sessions end with it.
    fn settle(old: Option<&Binding>, new: Option<&Self>, cluster: &mut Cluster) -> Result<(), Rejection> {
        if let Some(new) = new {
            if old.is_some() {
                return Err(Rejection::Exists { kind: Self::KIND.to_string(), name: new.name.clone() });
            }
            let known = cluster.issuers.iter().any(|issuer| issuer.spec.name == new.issuer);
            return if known { Ok(()) } else { Err(missing("issuer", &new.issuer)) };
        }
        let of_it = |token: &DeployToken| {
            old.is_some_and(|old| old.spec.name == token.spec.name)
                && !planted::is(Bug::SessionOutlivesBinding)
        };
        cluster.sessions = ended(&cluster.sessions, |session| session.token.as_ref().is_some_and(of_it));
        Ok(())
    }

    fn view(store: &Store) -> Response {
        Response::Bindings(store.bindings().to_vec())
    }
}
