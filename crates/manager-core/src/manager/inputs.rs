//! Hands each event, message and signal to the part that it concerns.

use bytes::Bytes;
use model::{
    command::Command,
    id::{MemberId, NodeId},
    legacy, message,
    node::session::AgentMessage,
    request::Request,
};

use crate::{
    Event, Manager, RegistryRefusal,
    api::{changes::submit, requests::on_refused},
    effects::{
        Signal,
        ask::{Ask, Asked},
        proposals::Purpose,
    },
    images::pins::Resolution,
    members::announcements::on_disowned,
    raft::{hashes::Report, peer::PeerMessage},
};

impl Manager {
    pub(super) fn dispatch_event(&mut self, event: Event) {
        match event {
            Event::Peer { from, bytes } => self.on_peer(from, &bytes),
            Event::PeerUnreachable { member } => self.raft.on_peer_unreachable(member),
            Event::Disowned { by } => on_disowned(&self.raft, &mut self.effects, by),
            Event::Persisted { sequence } => self.raft.on_persisted(sequence),
            Event::DiskTried => self.raft.on_disk_tried(),
            Event::SnapshotEncoded { index, bytes } => {
                self.raft.on_snapshot_encoded(&mut self.effects, index, bytes)
            }
            Event::Space(space) => self.raft.on_space(&mut self.effects, space),
            Event::Request { handle, identity, request_id, consistency, deadline, request, origin } => {
                let (request, is_preview) = match request {
                    Request::Preview(change) if change.can_be_previewed() => (*change, true),
                    Request::Stack(stack) if stack.dry_run => (Request::Stack(stack), true),
                    request => (request, false),
                };
                let ask = Ask { handle, identity, request_id, consistency, request, is_preview, origin };
                self.with_parts(|api, parts| api.on_request(parts, ask, deadline));
            }
            Event::Refused { handle, identity, request_id, origin, about, error } => {
                on_refused(
                    &self.raft,
                    &mut self.effects,
                    &mut self.audit,
                    &Asked { handle, identity, request_id, origin, about },
                    error,
                );
            }
            Event::Cancel { handle } => self.api.on_cancel(&mut self.effects, handle),
            Event::AgentOpened { connection, identity } => {
                self.agents.on_agent_opened(&self.raft, &mut self.effects, connection, identity)
            }
            Event::AgentMessage { connection, message } => {
                self.agents.on_agent_message(&self.raft, &mut self.effects, &self.pki, connection, message)
            }
            Event::AgentClosed { connection } => {
                self.agents.on_agent_closed(&self.raft, &mut self.effects, &self.pki, connection)
            }
            Event::Signed { job, certificate } => {
                self.pki.on_signed(&self.raft, &mut self.effects, job, certificate)
            }
            Event::RegistryAnswered { job, answer } => self.images.on_registry_answered(
                &self.raft,
                &mut self.effects,
                &self.pki,
                &mut self.agents,
                job,
                answer,
            ),
            Event::Connected { address, outcome } => {
                self.routing.on_external_checked(&self.raft, &mut self.effects, address, outcome)
            }
            Event::AlertSent { alert, told, problem }
                if self.raft.is_leading() && self.raft.store().has_receiver_of(&alert) =>
            {
                self.effects
                    .propose_own(Command::NoteDelivery { alert: alert.name, told, problem }, Purpose::Nobody);
            }
            // The next leader's receivers hear it again, and so does one that has come meanwhile.
            Event::AlertSent { .. } => {}
            Event::AccountOpened { authority, account } => {
                self.routing.keep_account(&self.raft, &mut self.effects, &mut self.pki, &authority, &account)
            }
            Event::Challenged { job, challenges } => self.routing.on_challenged(&self.raft, job, challenges),
            Event::CertificateOrdered { job, ordered } => self.routing.on_certificate_ordered(
                &self.raft,
                &mut self.effects,
                &mut self.pki,
                job,
                *ordered,
            ),
            Event::RenewalAnswered { job, renewal } => {
                self.routing.on_renewal_answered(&self.raft, &mut self.effects, job, renewal);
            }
            Event::LoginAnswered { job, answer } => self.auth.on_login_answered(
                &self.raft,
                &mut self.effects,
                &mut self.audit,
                &mut self.pki,
                job,
                answer,
            ),
            Event::KeysKept { sequence } => {
                self.pki.on_keys_kept(&self.raft, &mut self.effects, &mut self.audit, sequence)
            }
            Event::BackupTried { problem } => self.api.on_backup_tried(&self.raft, problem),
        }
    }

    fn on_peer(&mut self, from: MemberId, bytes: &Bytes) {
        let Some(message) = self.raft.receive(&mut self.effects, from, bytes) else { return };
        match message {
            PeerMessage::Raft(message) => {
                self.raft.on_raft(&mut self.effects, from, *message);
                self.raft.halt_under_unsupported_leader(&mut self.effects);
            }
            PeerMessage::About { address, version, key, disk, backs_up } => {
                if backs_up {
                    self.api.on_schedule_heard(&self.raft);
                }
                self.raft.on_peer_disk(from, disk);
                self.members.note_address(self.raft.store(), from, &address);
                self.members.on_about(self.raft.store(), &mut self.effects, from, address, version, key);
            }
            PeerMessage::Hash { index, hash, version } => {
                self.raft.on_hash(&mut self.effects, from, index, Report { hash, version })
            }
            PeerMessage::Diverged { index, hash } => self.raft.on_diverged(&mut self.effects, index, hash),
            PeerMessage::WantKeys => self.pki.on_want_keys(self.raft.store(), &mut self.effects, from),
            PeerMessage::Keys(keys) => self.pki.on_keys(self.raft.store(), &mut self.effects, &keys),
        }
    }

    /// Delivers the signals of the parts, in order. Returns whether there were any.
    pub(super) fn deliver_signals(&mut self) -> bool {
        let mut any = false;
        while let Some(signal) = self.effects.next_signal() {
            any = true;
            match signal {
                Signal::SessionOpened { connection, node, fence } => {
                    self.routing.on_session_opened(connection, node, fence)
                }
                Signal::SessionClosed { connection, node, was_open } => {
                    self.images.forget_pins_asked_of(self.raft.store(), &mut self.agents, connection);
                    self.routing.on_session_closed(connection);
                    // A session that was not welcomed has asked for no pull, but another one may have.
                    if was_open {
                        self.images.forget_pulls(node);
                    }
                }
                Signal::AgentMessage { connection, node, message } => {
                    self.forward_agent_message(connection, node, *message)
                }
                Signal::NodeReported(node) => self.scheduler.on_node_reported(node),
                Signal::RegistryUnreachable { job, why } => {
                    self.images.on_registry_answered(
                        &self.raft,
                        &mut self.effects,
                        &self.pki,
                        &mut self.agents,
                        job,
                        Err(RegistryRefusal::Unreachable(why)),
                    );
                }
                Signal::Resume(ask) if self.api.is_stack_lookup(&ask) => self.api.on_stack_lookup(&ask, None),
                Signal::Refuse { ask, error } if self.api.is_stack_lookup(&ask) => {
                    self.api.on_stack_lookup(&ask, Some(*error))
                }
                Signal::Resume(ask) => self.with_parts(|_, parts| submit(parts, *ask)),
                Signal::Refuse { ask, error } => {
                    self.audit.refuse(&self.raft, &mut self.effects, &Asked::of(&ask), *error)
                }
                Signal::ProposalRefused { purpose, error } => self.answer_refused(*purpose, *error),
            }
        }
        any
    }

    /// A message about images or traffic, from an agent whose session is open.
    fn forward_agent_message(&mut self, connection: u64, node: NodeId, message: AgentMessage) {
        match message {
            AgentMessage::Seen(seen) => self.routing.on_seen(&self.raft, &mut self.effects, node, seen),
            AgentMessage::Counted { span, services } => self.routing.on_counted(&self.raft, span, services),
            AgentMessage::Load(samples) => self.api.on_load(self.raft.store(), node, &samples),
            AgentMessage::Routed(version) => self.routing.on_routed(connection, version),
            AgentMessage::ImageResolved { image, outcome } => self.images.on_image_resolved(
                &self.raft,
                &mut self.effects,
                &self.pki,
                &mut self.agents,
                Resolution { from: Some(connection), image: &image, outcome },
            ),
            AgentMessage::PullWish { pull, image } => self.images.on_pull_wish(
                &self.raft,
                &mut self.effects,
                &self.pki,
                &self.agents,
                (node, pull),
                &image,
            ),
            AgentMessage::PullEnded { pull, came } => {
                self.images.on_pull_ended(self.raft.store(), node, pull, came)
            }
            AgentMessage::Fetched { fetch, outcome, why } => {
                let Some(fetch) = self.images.told_fetch(node, fetch) else { return };
                let reason = |words: String| why.some().cloned().unwrap_or_else(|| legacy::translate(&words));
                let outcome = outcome.map_err(reason);
                self.volumes.on_fetched(&fetch, &outcome, self.raft.now().mono);
                self.scheduler.on_fetched(fetch, outcome.map(|()| self.raft.cluster_time()));
            }
            AgentMessage::FetchDelayed { fetch, why } => {
                let Some(fetch) = self.images.told_fetch(node, fetch) else { return };
                self.volumes.on_fetch_delayed(&fetch, &why);
                self.scheduler.on_fetch_delayed(fetch, message!(FetchError { detail: why }));
            }
            // The agents part handles all others itself.
            _ => {}
        }
    }
}
