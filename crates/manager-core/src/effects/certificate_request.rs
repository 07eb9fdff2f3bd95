//! A request for a certificate of the cluster's CA: by a joining machine, a renewal or a login.

use model::{
    access::{
        UserOrigin, UserRole,
        identity::{Identity, JoinRole},
    },
    audit,
    audit::{About, Origin},
    command::Command,
    id::{MemberId, NodeId, RequestId, TokenId, UserId},
    login::LogIn,
    node::Facts,
    request::JoinRequest,
    time::ClusterTime,
};

use crate::effects::ask::Asked;

/// Whom a certificate will name.
#[derive(Debug, Clone)]
pub(crate) enum Subject {
    /// A new node.
    NewNode { token: TokenId, facts: Box<Facts> },
    /// A new manager.
    NewMember { token: TokenId, name: String, address: String, fingerprint: String },
    /// A manager that lost its log.
    Replacement { old: MemberId, address: String },
    /// One that has joined already.
    Known(Identity),
    /// A node that proved the key of a certificate that has run out.
    Returned { node: NodeId, proven: u64 },
    /// Somebody who proved oneself.
    Proven(Box<Admitted>),
}

/// One wish for a certificate.
#[derive(Debug, Clone)]
pub(crate) struct Issue {
    pub(crate) handle: u64,
    pub(crate) request_id: Option<RequestId>,
    pub(crate) actor: Identity,
    pub(crate) csr: String,
    pub(crate) subject: Subject,
    pub(crate) origin: Origin,
    /// SHA-256 of the request's key, in hex, as far as the shell noted it.
    pub(crate) key: Option<String>,
}

impl Issue {
    pub(crate) fn join(handle: u64, join: JoinRequest) -> Self {
        let fingerprint = join.fingerprint();
        let JoinRequest { role, token, csr, facts, address, key, .. } = join;
        let subject = match role {
            JoinRole::Agent => Subject::NewNode { token, facts: Box::new(facts) },
            JoinRole::Manager => Subject::NewMember { token, name: facts.hostname, address, fingerprint },
        };
        Self {
            handle,
            request_id: None,
            actor: Identity::Joiner(token),
            csr,
            subject,
            origin: Origin::default(),
            key,
        }
    }

    pub(crate) fn replacement(handle: u64, old: MemberId, address: String, csr: String) -> Self {
        let subject = Subject::Replacement { old, address };
        Self {
            handle,
            request_id: None,
            actor: Identity::Manager(old),
            csr,
            subject,
            origin: Origin::default(),
            key: None,
        }
    }

    pub(crate) fn renewal(handle: u64, identity: Identity, csr: String) -> Self {
        let subject = Subject::Known(identity.clone());
        Self { handle, request_id: None, actor: identity, csr, subject, origin: Origin::default(), key: None }
    }
}

impl Issue {
    /// Whom the certificate names, if it is not who asked.
    pub(super) fn for_another(&self) -> Option<String> {
        match &self.subject {
            Subject::Known(identity) if *identity != self.actor => {
                Some(format!("for {}", audit::holder(identity)))
            }
            _ => self.origin.reason.clone(),
        }
    }

    /// Whether it is a login of this person.
    pub(crate) fn admits(&self, origin: &UserOrigin) -> bool {
        matches!(&self.subject, Subject::Proven(admitted) if admitted.is(origin))
    }

    pub(crate) fn asked(&self) -> Asked {
        Asked {
            handle: self.handle,
            identity: self.actor.clone(),
            request_id: self.request_id,
            origin: Origin { reason: self.for_another(), ..self.origin.clone() },
            about: match &self.subject {
                Subject::Proven(admitted) => Some(admitted.about()),
                _ => None,
            },
        }
    }
}

/// Whom a login admits.
#[derive(Debug, Clone)]
pub(crate) struct Admitted {
    pub(crate) method: String,
    pub(crate) set: ClusterTime,
    pub(crate) subject: String,
    pub(crate) name: String,
    pub(crate) roles: Vec<UserRole>,
}

impl Admitted {
    pub(crate) fn command(self, id: UserId, serial: u64) -> Command {
        let Self { method, set, subject, name, roles } = self;
        Command::LogIn(Box::new(LogIn { id, method, set, subject, name, roles, serial }))
    }

    pub(crate) fn is(&self, origin: &UserOrigin) -> bool {
        (&self.method, &self.subject) == (&origin.method, &origin.subject)
    }

    pub(crate) fn about(&self) -> About {
        About::new("log in", "user", &self.name)
    }
}
