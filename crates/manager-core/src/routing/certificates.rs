//! Orders of certificates for published ports: which are due, what the nodes answer to the authority meanwhile, and what came of it.
//!
//! How far each has come lies in the replicated state, noted before the authority is asked: a new leader orders nothing that its
//! predecessor has, and what that one left half done only after a pause. So a manager that an order brings down does not take all others
//! with it either. Orders themselves are the leader's own memory.
//!
//! A certificate is due after two thirds of its life, unless the authority's renewal information (RFC 9773) suggests another window.

use std::{collections::BTreeMap, time::Duration};

use control::{certificates, routes::is_ingress};
use model::{
    cluster::sealed::Clear,
    command::Command,
    service::item::{ItemKind, ItemSpec},
    time::Instant,
    traffic::{
        acme,
        acme::{Certificate, Challenge, Issued, Order, Ordered, Refused, Renewal},
    },
};
use store::Store;

use crate::{
    Action,
    effects::{Effects, proposals::Purpose},
    pki::Pki,
    raft::Raft,
    routing::{Lead, Routing},
};

/// Bytes of a certificate with its chain and key, generously.
const USUAL_SIZE: u32 = 16 << 10;
/// Orders under way at a time at one authority: one that hangs holds up no other.
const AT_ONCE: usize = 8;
/// Nodes have a challenge within this time, or the authority is told all the same: one of them may hang.
const TOLD: Duration = Duration::from_secs(10);
/// After the first failure; each further one doubles it. Public authorities take five failures for a host in an hour.
const FIRST_PAUSE: Duration = Duration::from_secs(120);
const LONGEST_PAUSE: Duration = Duration::from_secs(6 * 3600);
/// After an authority that was asked too often.
const TOO_OFTEN: Duration = Duration::from_secs(3600);
/// Requests for renewal information under way at a time.
const ASKED_AT_ONCE: usize = 4;
/// Between two of them for a certificate, unless the authority says otherwise, within these bounds.
const ASK_AGAIN: Duration = Duration::from_secs(6 * 3600);
const ASK_SOONEST: Duration = Duration::from_secs(60);
const ASK_LATEST: Duration = Duration::from_secs(24 * 3600);
/// Before the first one for a new certificate: an authority that always says "now" causes no loop.
const ASK_FIRST: Duration = Duration::from_secs(3600);

/// A leader's orders.
#[derive(Debug)]
pub(crate) struct Certificates {
    /// Services, authorities or certificates changed since it was last looked.
    pub(super) stale: bool,
    /// When the next one is due.
    at: Option<Instant>,
    orders: BTreeMap<u64, UnderWay>,
    /// The secrets whose renewal information is being fetched, by job.
    asking: BTreeMap<u64, String>,
    /// When it is fetched next, by secret; absent: at once.
    ask_at: BTreeMap<String, Instant>,
}

#[derive(Debug)]
struct UnderWay {
    /// As it was noted when it began.
    certificate: Certificate,
    /// What the authority looks for.
    challenges: Vec<Challenge>,
    /// The authority is told when all nodes have them, or now.
    told_by: Option<Instant>,
    /// The authority has accepted its account.
    has_account: bool,
}

impl Default for Certificates {
    fn default() -> Self {
        Self {
            stale: true,
            at: None,
            orders: BTreeMap::new(),
            asking: BTreeMap::new(),
            ask_at: BTreeMap::new(),
        }
    }
}

impl Certificates {
    pub(super) fn is_ordering(&self) -> bool {
        !self.orders.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.orders.values().filter_map(|order| order.told_by).chain(self.at).min()
    }

    fn wake_at(&mut self, at: Instant) {
        self.at = Some(self.at.map_or(at, |known| known.min(at)));
    }

    /// Asks for the renewal information of a certificate that is not due yet, if it is time to.
    fn ask_renewal(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki, due: &certificates::Due<'_>) {
        // After a failure, `due` is the end of a pause.
        let is_settled = raft.store().certificate(&due.secret).is_some_and(|known| known.failures == 0);
        if !is_settled || self.asking.values().any(|secret| *secret == due.secret) {
            return;
        }
        if let Some(&at) = self.ask_at.get(&due.secret).filter(|at| **at > raft.now().mono) {
            self.wake_at(at);
        } else if self.asking.len() < ASKED_AT_ONCE
            && let Ok(certificate) = pki.secret(raft, &due.secret)
        {
            let (job, authority) = (effects.next_id(), Box::new(due.authority.spec.clone()));
            self.asking.insert(job, due.secret.clone());
            effects.act(Action::AskRenewal { job, authority, certificate });
        }
    }
}

impl Routing {
    /// Orders what is due.
    pub(crate) fn order_certificates(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        let store = raft.store();
        let (now, time) = (raft.now().mono, raft.cluster_time());
        let is_due = |under_way: &Certificates| under_way.stale || under_way.at.is_some_and(|at| at <= now);
        if !self.lead.as_ref().is_some_and(|lead| is_due(&lead.certificates)) {
            return;
        }
        // What an authority issues counts against its limits, also where it cannot be kept.
        let cannot_seal = pki.is_sealing_unsure(raft);
        let Some(lead) = &mut self.lead else { return };
        let under_way = &mut lead.certificates;
        // Before what was noted last is applied, the state would have the same ordered again.
        under_way.stale =
            cannot_seal || effects.proposals().any(|purpose| matches!(purpose, Purpose::Certificate));
        under_way.at = None;
        if under_way.stale {
            return;
        }
        let wanted = certificates::due(store);
        let is_over = |known: &&Certificate| known.ends.max(known.due) <= time;
        let over = store.certificates().iter().filter(is_over).map(|known| known.secret.clone());
        let over: Vec<String> = over.filter(|secret| store.certified_by(secret).next().is_none()).collect();
        let mut orders: Vec<(Certificate, _)> = Vec::new();
        for due in wanted {
            let is_ordered = under_way.orders.values().any(|order| order.certificate.secret == due.secret);
            let begun = under_way.orders.values().map(|order| &order.certificate);
            let all = begun.chain(orders.iter().map(|(certificate, _)| certificate));
            let spec = &due.authority.spec;
            // One order goes first, or each might open an account of its own.
            let shows_account = |order: &UnderWay| {
                let Certificate { authority, declared, .. } = &order.certificate;
                order.has_account && *authority == spec.name && *declared == due.authority.set
            };
            let has_account = under_way.orders.values().any(shows_account)
                && store.item(ItemKind::Secret, &acme::account_of(&spec.name)).is_some();
            let at_once = if has_account { AT_ONCE } else { 1 };
            let is_busy = all.filter(|other| other.authority == spec.name).count() >= at_once;
            if is_ordered || (due.at <= time && is_busy) {
                // What ends one of them is a reason to look again.
                continue;
            }
            if due.at > time {
                under_way.wake_at(now + due.at.since(time) + Duration::from_millis(1));
                under_way.ask_renewal(raft, effects, pki, &due);
                continue;
            }
            let known = store.certificate(&due.secret).cloned().unwrap_or_default();
            let certificate = Certificate {
                secret: due.secret,
                hosts: due.hosts,
                authority: due.authority.spec.name.clone(),
                directory: due.authority.spec.directory.clone(),
                declared: due.authority.set,
                due: time + pause(known.failures + 1),
                failures: known.failures + 1,
                ..known
            };
            orders.push((certificate, due.authority.spec.clone()));
        }
        // An answer about the previous certificate must not move the next one's date.
        under_way.asking.retain(|_, secret| orders.iter().all(|(ordered, _)| ordered.secret != *secret));
        for secret in over {
            under_way.ask_at.remove(&secret);
            effects.propose_own(Command::ForgetCertificate { secret }, Purpose::Certificate);
        }
        for (certificate, authority) in orders {
            self.order_certificate(raft, effects, pki, certificate, authority);
        }
    }

    fn order_certificate(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        mut certificate: Certificate,
        authority: acme::AcmeSpec,
    ) {
        // Authorities issue the same certificate only a few times a week.
        let room = raft.store().room_for_value(ItemKind::Secret, &certificate.secret, USUAL_SIZE);
        let key = room
            .map_err(|why| why.to_string())
            .and_then(|()| authority.key.as_ref().map(|name| pki.secret(raft, name)).transpose());
        let key = key.map_err(|why| certificate.problem = why).ok();
        note_certificate(effects, certificate.clone(), None);
        let Some(key) = key else { return };
        let account = pki.secret(raft, &acme::account_of(&authority.name)).ok();
        let replaces = pki.secret(raft, &certificate.secret).ok();
        let (job, hosts) = (effects.next_id(), certificate.hosts.clone());
        let Some(lead) = &mut self.lead else { return };
        let order = UnderWay { certificate, challenges: Vec::new(), told_by: None, has_account: false };
        lead.certificates.orders.insert(job, order);
        let order = Box::new(Order { authority, key, account, hosts, replaces });
        effects.act(Action::OrderCertificate { job, order });
    }

    /// An authority is about to look for these at the hosts of an order.
    pub(crate) fn on_challenged(&mut self, raft: &Raft, job: u64, challenges: Vec<Challenge>) {
        let told_by = Some(raft.now().mono + TOLD);
        let Some(lead) = &mut self.lead else { return };
        let Some(order) = lead.certificates.orders.get_mut(&job) else { return };
        (order.challenges, order.told_by, order.has_account) = (challenges, told_by, true);
        lead.certificates.stale = true;
        self.give_challenges(raft.store());
    }

    fn give_challenges(&mut self, store: &Store) {
        let Some(lead) = &mut self.lead else { return };
        let all = lead.certificates.orders.values().flat_map(|order| &order.challenges).cloned().collect();
        lead.routes.challenge(all, store);
    }

    /// Lets authorities look for what all nodes answer by now.
    pub(crate) fn meet_challenges(&mut self, raft: &Raft, effects: &mut Effects) {
        let now = raft.now().mono;
        let waits = |lead: &Lead| lead.certificates.orders.values().any(|o| o.told_by.is_some());
        if !self.lead.as_ref().is_some_and(waits) {
            return;
        }
        let are_behind = self.are_behind(raft.store(), is_ingress);
        let Some(lead) = &mut self.lead else { return };
        let mut met = Vec::new();
        for (job, order) in &mut lead.certificates.orders {
            if order.told_by.take_if(|by| !are_behind || *by <= now).is_some() {
                met.push(*job);
            }
        }
        met.into_iter().for_each(|job| effects.act(Action::ChallengesServed { job }));
    }

    /// The shell has a certificate, or none.
    pub(crate) fn on_certificate_ordered(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &mut Pki,
        job: u64,
        ordered: Ordered,
    ) {
        let Some(lead) = &mut self.lead else { return };
        let Some(order) = lead.certificates.orders.remove(&job) else { return };
        lead.certificates.stale = true;
        lead.certificates.ask_at.insert(order.certificate.secret.clone(), raft.now().mono + ASK_FIRST);
        self.give_challenges(raft.store());
        let mut certificate = order.certificate;
        if let Some(account) = ordered.account {
            self.keep_account(raft, effects, pki, &certificate.authority, &account);
        }
        let time = raft.cluster_time();
        let kept = ordered.outcome.and_then(|issued| {
            let kept = next_version(raft, pki, &certificate.secret, &issued.value);
            Ok((kept.map_err(|why| Refused { why, too_often: false })?, issued))
        });
        let version = match kept {
            Ok((version, Issued { life, ends, .. })) => {
                // Those that came together do not end together for ever.
                let early = life.mul_f64(f64::from(effects.random() % 1_000) / 50_000.0);
                (certificate.ends, certificate.due) = (ends, time + (life * 2 / 3).saturating_sub(early));
                (certificate.failures, certificate.problem) = (0, String::new());
                Some(version)
            }
            Err(Refused { why, too_often }) => {
                let pause =
                    pause(certificate.failures).max(if too_often { TOO_OFTEN } else { Duration::ZERO });
                let more = pause.mul_f64(f64::from(effects.random() % 1_000) / 10_000.0);
                effects.warn(format!("{} has no new certificate: {why}", certificate.secret));
                (certificate.due, certificate.problem) = (time + pause + more, why);
                None
            }
        };
        note_certificate(effects, certificate, version);
    }

    /// Moves a certificate's renewal into the window that its authority suggests.
    pub(crate) fn on_renewal_answered(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        job: u64,
        renewal: Renewal,
    ) {
        let Some(lead) = &mut self.lead else { return };
        let Some(secret) = lead.certificates.asking.remove(&job) else { return };
        let known = raft.store().certificate(&secret);
        let pause = renewal.retry_after.unwrap_or(ASK_AGAIN).clamp(ASK_SOONEST, ASK_LATEST);
        lead.certificates.ask_at.insert(secret, raft.now().mono + pause);
        lead.certificates.stale = true;
        let (Some(known), Some((start, end))) = (known, renewal.window) else { return };
        let time = raft.cluster_time();
        if !(time + start..=time + end).contains(&known.due) {
            let within = end.saturating_sub(start).mul_f64(f64::from(effects.random() % 1_000) / 1_000.0);
            note_certificate(effects, Certificate { due: time + start + within, ..known.clone() }, None);
        }
    }

    /// Without it the next order would open another one.
    pub(crate) fn keep_account(
        &self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &mut Pki,
        authority: &str,
        account: &Clear,
    ) {
        if self.lead.is_none() {
            return;
        }
        let name = acme::account_of(authority);
        let Ok(version) = next_version(raft, pki, &name, account) else { return };
        let command = match version.number {
            1 => Command::CreateItem { spec: own(&name), version },
            _ => Command::UpdateItem {
                except_crons: Vec::new(),
                kind: ItemKind::Secret,
                name,
                version,
                except: Vec::new(),
                skipping: Vec::new(),
            },
        };
        // Further orders wait until it is applied.
        effects.propose_own(command, Purpose::Certificate);
    }
}

fn note_certificate(
    effects: &mut Effects,
    certificate: Certificate,
    value: Option<model::service::item::NewVersion>,
) {
    let certificate = Box::new(certificate);
    effects.propose_own(Command::NoteCertificate { certificate, value }, Purpose::Certificate);
}

fn next_version(
    raft: &Raft,
    pki: &mut Pki,
    secret: &str,
    value: &Clear,
) -> Result<model::service::item::NewVersion, String> {
    let number = raft.store().item(ItemKind::Secret, secret).map_or(0, |item| item.newest().number) + 1;
    pki.sealed_version(raft, &own(secret), number, value).map_err(|error| error.to_string())
}

fn own(secret: &str) -> ItemSpec {
    ItemSpec { kind: ItemKind::Secret, name: secret.to_owned(), labels: BTreeMap::new(), template: false }
}

fn pause(failures: u32) -> Duration {
    FIRST_PAUSE.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(LONGEST_PAUSE)
}
