//! Joins and renewals: everything that ends with a certificate.
//!
//! Serial numbers are given out by the log, each the one after the last. So one such entry is on its way at a time and
//! the others wait; the signing, which the shell does, happens after the entry is applied and holds up nobody.

use std::collections::VecDeque;

use model::{
    access::{User, identity::Identity},
    audit::Origin,
    command::{Answer, Command},
    id::{MemberId, NodeId, UserId},
    message,
    request::{ApiError, ErrorCode, ReenrolRequest, Reply, Response},
};
use store::{Applied, Store};

use crate::{
    Action,
    effects::{
        Effects,
        certificate_request::{Admitted, Issue, Subject},
        proposals::Purpose,
        requests::ByHandle,
    },
    lookup::not_found,
    pki::Pki,
    raft::Raft,
};

/// Joins that wait at once: a thousand machines that are set up together.
const MAX_WAITING: usize = 1_024;

struct Signing {
    handle: u64,
    identity: Identity,
}

/// Wishes that wait, the one on its way, and those being signed.
#[derive(Default)]
pub(crate) struct Issuing {
    waiting: VecDeque<Issue>,
    proposed: bool,
    signing: ByHandle<Signing>,
    jobs: u64,
}

impl Pki {
    pub(crate) fn queue_issue(&mut self, issue: Issue) -> Result<(), ApiError> {
        if self.issuing.waiting.len() >= MAX_WAITING {
            let message = message!(TooManyCertificateRequests { max: MAX_WAITING });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        self.issuing.waiting.push_back(issue);
        Ok(())
    }

    /// Proposes the next wish if none is on its way.
    pub(crate) fn next_issue(&mut self, store: &Store, effects: &mut Effects) {
        while !self.issuing.proposed {
            let Some(issue) = self.issuing.waiting.pop_front() else { return };
            let Some(cluster) = store.cluster() else { return };
            if !effects.is_open(issue.handle) {
                continue;
            }
            if let Err(error) = self.authority_key(store) {
                effects.reply(issue.handle, Err(error));
                continue;
            }
            let serial = cluster.last_serial + 1;
            let member = MemberId(cluster.last_member.0 + 1);
            let key = issue.key.clone();
            let command = match issue.subject.clone() {
                Subject::NewNode { token, facts } => {
                    Command::JoinNode { id: NodeId(effects.next_id()), token, facts: *facts, serial, key }
                }
                Subject::NewMember { token, name, address, fingerprint } => {
                    let former = store.member_at(&name, &address);
                    let replaces = former.map(|former| former.id);
                    Command::JoinMember { id: member, token, name, address, serial, fingerprint, replaces }
                }
                Subject::Replacement { old, address } => {
                    Command::ReplaceMember { old, id: member, address, serial }
                }
                Subject::Known(Identity::Node(id)) => {
                    Command::CertificateIssued { serial, node: Some(id), proven: None, member: None, key }
                }
                Subject::Known(Identity::Manager(id)) => Command::CertificateIssued {
                    serial,
                    node: None,
                    proven: None,
                    member: Some(id),
                    key: None,
                },
                Subject::Known(_) => {
                    Command::CertificateIssued { serial, node: None, proven: None, member: None, key: None }
                }
                Subject::Returned { node, proven } => {
                    let (node, proven) = (Some(node), Some(proven));
                    Command::CertificateIssued { serial, node, proven, member: None, key }
                }
                Subject::Proven(admitted) => admitted.command(UserId(effects.next_id()), serial),
            };
            let (handle, asked) = (issue.handle, issue.asked());
            match effects.propose_for(&asked, command, Purpose::Issue(Box::new(issue))) {
                Ok(()) => self.issuing.proposed = true,
                Err(error) => effects.reply(handle, Err(error)),
            }
        }
    }

    /// Its entry does not come into the log.
    pub(crate) fn on_issue_refused(&mut self, effects: &mut Effects, handle: u64, error: ApiError) {
        self.issuing.proposed = false;
        effects.reply(handle, Err(error));
    }

    pub(crate) fn on_issue_applied(
        &mut self,
        store: &Store,
        effects: &mut Effects,
        issue: Issue,
        applied: Applied,
    ) {
        self.issuing.proposed = false;
        let handle = issue.handle;
        let answer = match applied.outcome {
            Ok(answer) => answer,
            Err(rejection) => return effects.reply(handle, Err(rejection.into())),
        };
        let identity = match (&issue.subject, answer) {
            // A remembered answer may be that of any request: it names nobody by itself.
            (Subject::NewNode { .. }, Answer::Node { id, .. })
                if !applied.replay || has_key(store, id, &issue) =>
            {
                Identity::Node(id)
            }
            (
                Subject::NewMember { address, .. } | Subject::Replacement { address, .. },
                Answer::Member { id },
            ) if store.member(id).is_some_and(|it| it.is_unheard() && it.address == *address) => {
                Identity::Manager(id)
            }
            (Subject::Known(identity), _) => identity.clone(),
            (Subject::Returned { node, .. }, _) => Identity::Node(*node),
            // Under another login's request id it would be that login's user.
            (Subject::Proven(admitted), Answer::User { id }) if is_of(store, id, admitted) => {
                store.user(id).map(User::identity).expect("looked at just now")
            }
            (Subject::Proven(_), _) => {
                let message = message!(LoginEndedAtOnce);
                return effects.reply(handle, Err(ApiError::new(ErrorCode::Conflict, message)));
            }
            (Subject::NewNode { .. } | Subject::NewMember { .. } | Subject::Replacement { .. }, _) => {
                let message = message!(RequestIdReused);
                return effects.reply(handle, Err(ApiError::new(ErrorCode::Conflict, message)));
            }
        };
        if applied.replay {
            // The first attempt was applied, and its certificate is lost with its answer: another one is issued.
            let subject = match issue.subject {
                returned @ Subject::Returned { .. } => returned,
                _ => Subject::Known(identity),
            };
            let again = Issue { request_id: None, subject, ..issue };
            return self.issuing.waiting.push_front(again);
        }
        let Some(serial) = store.cluster().map(|cluster| cluster.last_serial) else { return };
        self.issuing.jobs += 1;
        let job = self.issuing.jobs;
        self.issuing.signing.insert(job, Signing { handle, identity: identity.clone() });
        let life = match &identity {
            Identity::User { id, .. } => store.user(*id).map(|user| user.spec.life),
            _ => None,
        };
        effects.act(Action::Sign { job, csr: issue.csr, identity, serial, life });
    }

    pub(crate) fn on_signed(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        job: u64,
        certificate: Result<String, String>,
    ) {
        let Some(Signing { handle, identity }) = self.issuing.signing.remove(&job) else { return };
        let Some(cluster) = raft.store().cluster() else { return };
        let result = match certificate {
            Err(why) => Err(ApiError::new(ErrorCode::Invalid, message!(SigningFailed { detail: why }))),
            Ok(certificate) => {
                let (node, member) = match identity {
                    Identity::Node(id) => (Some(id), None),
                    Identity::Manager(id) => (None, Some(id)),
                    Identity::Operator { .. }
                    | Identity::Joiner(_)
                    | Identity::Anonymous
                    | Identity::User { .. }
                    | Identity::Bearer(_)
                    | Identity::Deployer { .. }
                    | Identity::Service { .. } => (None, None),
                };
                let response = Response::Joined {
                    certificate,
                    authority: cluster.authority.bundle(),
                    cluster: cluster.id,
                    node,
                    member,
                    managers: raft.store().manager_addresses(),
                    pool: node.is_some().then_some(cluster.settings.pool),
                };
                Ok(Reply { response, index: raft.node().applied(), stale: false })
            }
        };
        effects.reply(handle, result);
    }

    /// The lead ended: what waits goes to the next leader. What is being signed is applied, and goes on.
    pub(super) fn end_issuing(&mut self, effects: &mut Effects) {
        self.issuing.proposed = false;
        let message = message!(LeaderChanged);
        for issue in std::mem::take(&mut self.issuing.waiting) {
            effects.reply(issue.handle, Err(ApiError::new(ErrorCode::Unavailable, message.clone())));
        }
    }
}

/// A node whose certificate counts no more gets another one. It proves that it has the key that the state knows of it: that of its newest
/// certificate, whether that arrived or not. Of a node whose key no version has noted yet, the certificate has to be the newest one and
/// over the key, as the shell has verified.
///
/// There is no challenge: whoever repeats a request that it overheard gets a certificate for a key that it does not have, and only until
/// the node renews, since each renewal changes the key and an older one proves nothing any more.
///
/// # Errors
/// The node has had a later certificate, or a manager could not read the entry.
pub(crate) fn reenrol(
    store: &Store,
    handle: u64,
    identity: &Identity,
    request: ReenrolRequest,
) -> Result<Issue, ApiError> {
    let Identity::Node(id) = *identity else {
        let message = message!(ReenrolNotNode { identity });
        return Err(ApiError::new(ErrorCode::Denied, message));
    };
    let ReenrolRequest { csr, serial, key, own, .. } = request;
    let node = store.node(id).ok_or_else(|| not_found("node", &id.to_string()))?;
    let proven = match &node.key {
        known @ Some(_) if *known == key => Some(node.certificate),
        Some(_) => None,
        None => Some(serial).filter(|serial| own && node.is_proven_by(*serial)),
    };
    let Some(proven) = proven else {
        let message =
            message!(ProofOutdated { serial, node: node.facts.hostname, current: node.certificate });
        return Err(ApiError::new(ErrorCode::Denied, message));
    };
    let subject = Subject::Returned { node: id, proven };
    Ok(Issue {
        handle,
        request_id: None,
        actor: identity.clone(),
        csr,
        subject,
        origin: Origin::default(),
        key,
    })
}

fn has_key(store: &Store, node: NodeId, issue: &Issue) -> bool {
    store.node(node).is_some_and(|node| node.key == issue.key)
}

fn is_of(store: &Store, id: UserId, admitted: &Admitted) -> bool {
    let origin = store.user(id).and_then(|user| user.origin.as_ref());
    origin.is_some_and(|origin| admitted.is(origin))
}
