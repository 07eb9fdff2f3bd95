//! Authorities that issue certificates of published ports by ACME, and how far those have come. The manager that leads orders them.

use std::{collections::BTreeMap, sync::Arc};

use model::{
    access::Verb,
    cluster::{Cluster, table::Table},
    command::{Answer, Rejection},
    message,
    request::Response,
    service::item::{ItemKind, ItemSpec, NewVersion},
    traffic::acme::{Acme, AcmeSpec, AcmeView, Certificate, MAX_AUTHORITIES},
};

use super::{Access, Rules};
use crate::{Store, requests::Outcome, resolve::missing, write::Writer};

impl Rules for AcmeSpec {
    const MOST: usize = MAX_AUTHORITIES;
    type Kept = Acme;

    fn all(store: &Store) -> &[Acme] {
        store.cluster().map_or(&[], |cluster| &cluster.acme)
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Acme> {
        &mut cluster.acme
    }

    /// It names an address that the managers ask, and a secret for that.
    fn access(_: Option<&Acme>, _: Option<&Self>) -> Access {
        Access::Admin(Verb::Settings)
    }

    fn view(store: &Store) -> Response {
        let view = |authority: &Acme| {
            let of_it = |known: &&Certificate| known.authority == authority.spec.name;
            // What no port wants is not ordered again. One that was issued may serve meanwhile.
            let shown = |known: &Certificate| match store.certified_by(&known.secret).next() {
                Some(_) => Some(known.clone()),
                None => (known.ends.0 > 0).then(|| Certificate { problem: String::new(), ..known.clone() }),
            };
            let certificates = store.certificates().iter().filter(of_it).filter_map(shown).collect();
            AcmeView { authority: authority.clone(), certificates }
        };
        Response::AcmeAuthorities(Self::all(store).iter().map(view).collect())
    }
}

impl Store {
    /// Authorities that issue certificates by ACME, by name.
    pub fn acme(&self) -> &[Acme] {
        AcmeSpec::all(self)
    }

    /// How far the managers' own certificates have come, by secret.
    pub fn certificates(&self) -> &[Certificate] {
        self.cluster().map_or(&[], |cluster| &cluster.certificates)
    }

    /// How far one has come.
    pub fn certificate(&self, secret: &str) -> Option<&Certificate> {
        self.certificates().iter().find(|known| known.secret == secret)
    }
}

impl Writer<'_> {
    pub(crate) fn note_certificate(&mut self, new: &Certificate, value: Option<&NewVersion>) -> Outcome {
        let secret = &new.secret;
        match value {
            Some(first) if self.store.item(ItemKind::Secret, secret).is_none() => {
                let name = secret.clone();
                let spec =
                    ItemSpec { kind: ItemKind::Secret, name, labels: BTreeMap::new(), template: false };
                self.create_item(&spec, first)?;
            }
            Some(next) => drop(self.update_item(ItemKind::Secret, secret, next, (&[], &[]), &[])?),
            None => {}
        }
        let mut cluster = (*self.cluster()?).clone();
        let all = Arc::make_mut(&mut cluster.certificates);
        let old = all.iter().position(|known| known.secret == *secret).map(|at| all.remove(at));
        let same = old.filter(|old| old.problem.is_empty() == new.problem.is_empty());
        let since = same.map_or(self.at, |old| old.since);
        all.push(Certificate { since, ..new.clone() });
        all.sort_by(|a, b| a.secret.cmp(&b.secret));
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(crate) fn forget_certificate(&mut self, secret: &str) -> Outcome {
        if self.store.certificate(secret).is_none() {
            return Err(missing("certificate", secret));
        }
        if self.store.certified_by(secret).next().is_some() {
            return Err(Rejection::Conflict(message!(CertificateInUse { secret })));
        }
        if self.store.item(ItemKind::Secret, secret).is_some() {
            self.remove_item_of(ItemKind::Secret, secret)?;
        }
        let mut cluster = (*self.cluster()?).clone();
        Arc::make_mut(&mut cluster.certificates).retain(|known| known.secret != secret);
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }
}
