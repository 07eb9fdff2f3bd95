//! Certificates that the managers order for published ports: which, from whom and when, and what is said of those that are late.

use std::collections::{BTreeMap, BTreeSet};

use model::{
    message,
    request::Waiting,
    service::{Service, item::ItemKind},
    status::Message,
    time::ClusterTime,
    traffic::{
        acme::{Acme, Certificate, authority_for},
        route::IngressPort,
    },
};
use store::Store;

use crate::words::subject;

/// A certificate that some port wants, and its next order.
#[derive(Debug)]
pub struct Due<'a> {
    /// The secret that is to hold it.
    pub secret: String,
    /// All hosts of the ports that present it.
    pub hosts: BTreeSet<String>,
    /// Who is asked.
    pub authority: &'a Acme,
    /// When, at the earliest.
    pub at: ClusterTime,
}

/// All of them that an authority is declared for. Linear in the number of services.
pub fn due(store: &Store) -> Vec<Due<'_>> {
    // Its failed orders would count against the real cluster's account.
    if store.is_rehearsal() {
        return Vec::new();
    }
    let mut wanted: BTreeMap<(String, &String), BTreeSet<String>> = BTreeMap::new();
    for service in store.services().filter(|service| !service.removing) {
        for port in &service.spec.ports {
            let (Some(key), Some(http)) = (ordered(port), &port.http) else { continue };
            wanted.entry(key).or_default().extend(http.hosts.iter().cloned());
        }
    }
    let due = wanted.into_iter().filter_map(|((secret, first), hosts)| {
        let authority = authority_for(store.acme(), first)?;
        let at = store.certificate(&secret).map_or(ClusterTime(0), |known| next(known, &hosts, authority));
        Some(Due { secret, hosts, authority, at })
    });
    due.collect()
}

/// The secret of a port's ordered certificate, and the host whose authority is asked for it.
fn ordered(port: &IngressPort) -> Option<(String, &String)> {
    Some((port.ordered()?, port.http.as_ref()?.hosts.first()?))
}

/// The secret that a port presents while its `own` one is not there: that of the certificate which
/// covers most of its hosts. A port has another secret when its first host changes.
pub(crate) fn meanwhile(store: &Store, port: &IngressPort, own: &str) -> Option<String> {
    let hosts = &port.http.as_ref().filter(|_| store.item(ItemKind::Secret, own).is_none())?.hosts;
    let issued =
        store.certificates().iter().filter(|known| store.item(ItemKind::Secret, &known.secret).is_some());
    let covering =
        issued.map(|known| (hosts.iter().filter(|host| known.hosts.contains(*host)).count(), known));
    let best = covering.filter(|(count, _)| *count > 0).max_by_key(|(count, known)| (*count, known.ends));
    best.map(|(_, known)| known.secret.clone())
}

/// Whoever changes what an order failed for is not kept waiting.
fn next(known: &Certificate, hosts: &BTreeSet<String>, authority: &Acme) -> ClusterTime {
    let is_same = known.hosts == *hosts
        && known.directory == authority.spec.directory
        && (known.failures == 0 || known.declared == authority.set);
    if is_same { known.due } else { ClusterTime(0) }
}

/// What of a service's ports has no certificate yet, or no new one.
pub(crate) fn waiting(store: &Store, service: &Service) -> Vec<Waiting> {
    let wanted: BTreeMap<String, &String> = service.spec.ports.iter().filter_map(ordered).collect();
    let late = |(secret, host): (String, &String)| {
        let (why, since) = match (authority_for(store.acme(), host), store.certificate(&secret)) {
            (None, _) => {
                let why = message!(NoAcmeAuthority { host });
                (why, service.updated)
            }
            (Some(authority), None) => {
                (message!(CertificateOrdered { host, authority: authority.spec.name }), service.updated)
            }
            (_, Some(known)) => {
                let mut ports = service.spec.ports.iter().filter(|port| port.presents(&secret));
                let has_another = ports.any(|port| meanwhile(store, port, &secret).is_some());
                (late(known, host, has_another, store.time())?, known.since)
            }
        };
        Some(Waiting::new(subject(service), why, since))
    };
    wanted.into_iter().filter(|_| !store.is_rehearsal()).filter_map(late).collect()
}

fn late(known: &Certificate, host: &str, has_another: bool, now: ClusterTime) -> Option<Message> {
    let Certificate { authority, problem, ends, due, .. } = known;
    let old = match ends {
        ClusterTime(0) if has_another => message!(OtherCertificateServes),
        ClusterTime(0) => message!(PortRefusesTls),
        ends if *ends > now => message!(OldCertificateServes),
        _ => message!(OldCertificateExpired),
    };
    if !problem.is_empty() {
        let minutes = due.since(now).as_secs() / 60 + 1;
        return Some(message!(CertificateOrderFailed { authority, host, problem, minutes, meanwhile: old }));
    }
    (*ends <= now).then(|| message!(CertificateReordered { host, authority, meanwhile: old }))
}
