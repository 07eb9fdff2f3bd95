//! Addresses outside the cluster that services need.

use std::{collections::BTreeSet, sync::Arc};

use model::{
    command::Answer,
    traffic::external::{External, address_of},
};

use crate::{requests::Outcome, write::Writer};

impl Writer<'_> {
    pub(super) fn note_external(&mut self, address: &str, problem: &str) -> Outcome {
        let mut cluster = (*self.cluster()?).clone();
        // What no service needs any more is forgotten here: there is no other word on it.
        let needs = self.store.services().flat_map(|service| &service.spec.needs);
        let needed: BTreeSet<&str> = needs.filter_map(|need| address_of(need)).collect();
        let others = cluster.externals.iter().filter(|known| known.address != address);
        let mut externals: Vec<External> =
            others.filter(|known| needed.contains(known.address.as_str())).cloned().collect();
        externals.push(External { address: address.into(), since: self.at, problem: problem.into() });
        externals.sort_by(|a, b| a.address.cmp(&b.address));
        cluster.externals = Arc::new(externals);
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }
}
