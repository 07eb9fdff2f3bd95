//! Certificates of published ports: asked for when a route names one that this node answers with, and again when its secret has a newer
//! version; kept in the node's memory by the shell, where the mesh finds them; wiped when no port needs them any more.
//!
//! While the machine runs the mesh serves with what it has, also without managers and across a restart of this agent. After a reboot the
//! managers are asked. A value lies here from the manager's answer to the next action and nowhere else.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    message,
    node::session::{AgentMessage, PortCertificate},
    status::Message,
    time::Instant,
};

use crate::{action::Action, agent::Agent, event::Part};

/// A manager answers at once; one that cannot yet, or says nothing, is asked again after this.
const AGAIN: Duration = Duration::from_secs(2);

/// One certificate.
#[derive(Debug, Default)]
struct Standing {
    /// The version that the shell keeps; 0: none, or one from before this session.
    kept: u64,
    /// Asked for on this connection, or to be asked for again at that time.
    asked: Option<(u64, Instant)>,
    /// Why there is none, or no newer one.
    problem: Option<Message>,
}

/// The certificates of all ports that this node answers on, by their secrets.
#[derive(Debug, Default)]
pub(crate) struct Certificates(BTreeMap<String, Standing>);

impl Certificates {
    /// What the shell still has of a former life of this agent.
    pub(crate) fn new(kept: BTreeSet<String>) -> Self {
        Self(kept.into_iter().map(|secret| (secret, Standing::default())).collect())
    }

    /// When to ask again.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(|standing| standing.asked.map(|(_, until)| until)).min()
    }
}

impl Agent {
    /// Asks for what is missing or was replaced, and wipes what no port needs.
    pub(crate) fn follow_certificates(&mut self, now: Instant) {
        let Some(connection) = self.session.open().filter(|_| self.traffic.is_told()) else {
            // Nobody to ask, nor to say what is needless: the next session begins anew. A secret
            // may be removed and made again meanwhile, and count its versions from 1.
            self.certificates.0.values_mut().for_each(|standing| (standing.kept, standing.asked) = (0, None));
            return;
        };
        let wanted = &self.traffic.certificates;
        let needless = self.certificates.0.extract_if(.., |secret, _| !wanted.contains_key(secret));
        let needless: Vec<String> = needless.map(|(secret, _)| secret).collect();
        let mut wishes = Vec::new();
        for (secret, version) in wanted {
            let standing = self.certificates.0.entry(secret.clone()).or_default();
            let waits = standing.asked.is_some_and(|(on, until)| on == connection && until > now);
            if standing.kept >= *version {
                standing.asked = None;
            } else if !waits {
                standing.asked = Some((connection, now + AGAIN));
                wishes.push(AgentMessage::CertificateWish { secret: secret.clone() });
            }
        }
        wishes.into_iter().for_each(|wish| self.tell(wish));
        if !needless.is_empty() {
            self.actions.extend(needless.into_iter().map(|secret| Action::WipeCertificate { secret }));
            self.tell_certificate_problems();
        }
    }

    /// The manager's answer.
    pub(crate) fn certificate_answered(&mut self, secret: String, answer: Result<PortCertificate, String>) {
        let Some(standing) = self.certificates.0.get_mut(&secret) else { return };
        match answer {
            Ok(PortCertificate { version, value }) => {
                self.actions.push_back(Action::KeepCertificate { secret, version, value });
            }
            Err(why) => {
                standing.problem = Some(message!(CertificateNotDelivered { secret, detail: why }));
                self.tell_certificate_problems();
            }
        }
    }

    /// The shell has it where the mesh finds it, or cannot keep it.
    pub(crate) fn certificate_kept(&mut self, secret: &str, version: u64, outcome: Result<(), String>) {
        let Some(standing) = self.certificates.0.get_mut(secret) else {
            // No port needs it any more.
            self.actions.push_back(Action::WipeCertificate { secret: secret.to_owned() });
            return;
        };
        match outcome {
            Ok(()) => {
                (standing.kept, standing.asked, standing.problem) = (version, None, None);
                // The mesh looks again at once.
                self.traffic.mesh_looks_again();
            }
            Err(why) => {
                standing.problem = Some(message!(CertificateNotKept { secret, detail: why }));
            }
        }
        self.tell_certificate_problems();
    }

    fn tell_certificate_problems(&mut self) {
        let problems = self.certificates.0.values().filter_map(|standing| standing.problem.clone()).collect();
        self.note_problems(Part::Certificates, problems);
    }
}
