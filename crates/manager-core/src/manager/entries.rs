//! Applies committed entries, and tells the parts what has changed and what became of their proposals.

use consensus::{Body, Output};
use model::{
    command::{Answer, Command, Entry, Rejection},
    message,
    request::{ApiError, ErrorCode, Reply, Response},
};
use planted::Bug;
use store::{Applied, Change};

use crate::{
    Action, Manager,
    api::backup::begin_backup,
    audit::{noting_lost, on_noted},
    effects::proposals::Purpose,
    raft::records,
};

impl Manager {
    pub(super) fn carry_out(&mut self, output: Output) {
        if let Some(restored) = &output.restored {
            self.raft.install_snapshot(restored);
            self.on_member_changed();
            self.api.on_identities_changed();
        }
        for entry in output.committed {
            if let Body::Normal(bytes) = &entry.body
                && !bytes.is_empty()
            {
                self.apply(entry.index, entry.term, bytes);
            }
            if matches!(entry.body, Body::Conf(_)) {
                self.members.part_with_removed(&self.raft, &mut self.effects);
            }
            self.raft.finish_entry(&mut self.effects, entry.index, entry.term, entry.size());
            if self.effects.is_halted() {
                return;
            }
        }
        if let Some(write) = output.write {
            self.raft.persist(&mut self.effects, records::persist(&write));
        }
        for (to, message) in output.messages {
            self.raft.send_raft(&mut self.effects, to, message);
        }
        if let Some(index) = output.compact {
            self.effects.act(Action::Compact { index });
        }
        for (number, index) in output.reads {
            self.api.on_read_index(number, index);
            self.agents.on_lease_round(number, index);
        }
        self.with_parts(|api, parts| api.answer_reads(parts));
        self.agents.renew_leases(&self.raft, &mut self.effects);
    }

    fn apply(&mut self, index: u64, term: u64, bytes: &[u8]) {
        let Some((entry, applied)) = self.raft.apply_entry(&mut self.effects, index, term, bytes) else {
            return;
        };
        for change in &applied.changes {
            self.note_change(change);
        }
        match &entry.command {
            Command::AddKey { .. } => self.pki.on_key_added(),
            Command::MoveVolume { volume, moving }
                if applied.outcome.is_ok() && !applied.replay && !moving.is_under_way() =>
            {
                self.volumes.on_move_ended(&mut self.effects, volume);
            }
            _ => {}
        }
        if let Some(flight) = self.effects.take_proposal(index) {
            if flight.term == term || planted::is(Bug::TermCheckDropped) {
                self.on_applied(flight.purpose, index, &entry, applied);
            } else {
                self.on_lost(flight.purpose);
            }
        }
        self.deliver_signals();
    }

    fn note_change(&mut self, change: &Change) {
        match change {
            Change::Cluster => {
                self.pki.on_authority_changed();
                self.api.on_identities_changed();
            }
            Change::Object(..) => self.api.on_identities_changed(),
            Change::Member(_) => self.on_member_changed(),
            Change::Node(id) if self.raft.store().node(*id).is_none() => {
                self.agents.on_node_removed(&self.raft, &mut self.effects, &self.pki, *id)
            }
            _ => {}
        }
        self.agents.note_change(self.raft.store(), change);
        self.scheduler.note_change(change);
        self.images.note_change(self.raft.store(), change);
        self.routing.note_change(self.raft.store(), change);
        self.api.note_change(self.raft.store(), change);
    }

    fn on_member_changed(&mut self) {
        self.pki.on_authority_changed();
        self.agents.on_managers_changed();
        self.members.part_with_removed(&self.raft, &mut self.effects);
    }

    /// Nothing that waits will be known to happen: this member does not lead any more.
    pub(super) fn proposals_lost(&mut self) {
        if planted::is(Bug::TermCheckDropped) {
            return;
        }
        for purpose in self.effects.drain_proposals() {
            self.on_lost(purpose);
        }
    }

    fn on_lost(&mut self, purpose: Purpose) {
        let message = message!(OutcomeUnknown);
        self.answer_refused(purpose, ApiError::new(ErrorCode::Unavailable, message));
    }

    pub(super) fn answer_refused(&mut self, purpose: Purpose, error: ApiError) {
        match purpose {
            Purpose::Client { handle }
            | Purpose::Probe { handle, .. }
            | Purpose::ChangeUser { handle, .. }
            | Purpose::Declare { handle: Some(handle), .. }
            | Purpose::Transfer { handle, .. }
            | Purpose::Exec { handle, .. }
            | Purpose::Backup { handle, .. } => {
                self.effects.reply(handle, Err(error));
            }
            Purpose::Issue(issue) => self.pki.on_issue_refused(&mut self.effects, issue.handle, error),
            Purpose::Note(refused) => noting_lost(&mut self.effects, refused, &error),
            Purpose::Decide
            | Purpose::Register { .. }
            | Purpose::Declare { handle: None, .. }
            | Purpose::Observe { .. }
            | Purpose::Facts { .. }
            | Purpose::Down { .. }
            | Purpose::About { .. }
            | Purpose::Restore
            | Purpose::Keys
            | Purpose::Certificate
            | Purpose::VolumeMove
            | Purpose::VolumeLoss
            | Purpose::Forget(_)
            | Purpose::Nobody
            | Purpose::BeginAudit => {}
        }
    }

    /// An entry of ours is applied.
    fn on_applied(&mut self, purpose: Purpose, index: u64, entry: &Entry, applied: Applied) {
        match purpose {
            Purpose::Client { handle }
            | Purpose::ChangeUser { handle, .. }
            | Purpose::Declare { handle: Some(handle), .. } => {
                let result = applied.outcome.map_err(ApiError::from).map(|answer| changed(answer, index));
                self.effects.reply(handle, result);
            }
            Purpose::Probe { handle, refusal } => {
                let result = match applied.outcome {
                    Ok(answer) if applied.replay => Ok(changed(answer, index)),
                    // The shell has made another attempt then, and only this answer leads to it.
                    Err(stale @ Rejection::Stale { .. }) if applied.replay => Err(stale.into()),
                    Ok(_) | Err(_) => Err(*refusal),
                };
                self.effects.reply(handle, result);
            }
            Purpose::Issue(issue) => {
                self.pki.on_issue_applied(self.raft.store(), &mut self.effects, *issue, applied)
            }
            Purpose::Decide => {
                self.scheduler.on_decided(&self.raft, &mut self.effects, &entry.command, &applied.rejected)
            }
            Purpose::Register { node } => {
                self.agents.on_registered(&self.raft, &mut self.effects, &self.pki, node, applied.outcome)
            }
            Purpose::Observe { node } => self.agents.on_observed(&mut self.effects, node),
            Purpose::Facts { node } => self.agents.on_facts_recorded(node),
            Purpose::Down { node } => self.agents.on_down(self.raft.store(), &mut self.effects, node),
            Purpose::About { member } => self.members.on_about_recorded(member),
            Purpose::Restore => self.agents.on_restore_recorded(&self.raft, &mut self.effects, &self.pki),
            Purpose::Keys => self.pki.on_key_step_applied(),
            Purpose::Certificate
            | Purpose::VolumeMove
            | Purpose::VolumeLoss
            | Purpose::Forget(_)
            | Purpose::Nobody => self.log_rejection(&entry.command, applied.outcome),
            Purpose::BeginAudit | Purpose::Declare { handle: None, .. } => {}
            Purpose::Note(refused) => on_noted(&mut self.effects, refused),
            Purpose::Exec { handle, opening } => {
                self.with_parts(|api, parts| api.begin_exec(parts, handle, *opening))
            }
            Purpose::Backup { handle, identity, to } => {
                begin_backup(&self.raft, &mut self.effects, &self.pki, handle, &identity, to)
            }
            Purpose::Transfer { handle, to } => {
                if let Err(error) = self.members.begin_transfer(&mut self.raft, handle, to) {
                    self.effects.reply(handle, Err(error));
                }
            }
        }
    }

    fn log_rejection(&mut self, command: &Command, outcome: Result<Answer, Rejection>) {
        if let Err(rejection) = outcome {
            let name = match command {
                Command::Bootstrap { .. } => "founding the cluster",
                Command::NoteFault { .. } => "noting what routers saw",
                Command::PinImage { .. } => "recording an image's meaning",
                _ => "a decision of the managers",
            };
            self.effects.notice(format!("{name} was rejected: {rejection}"));
        }
    }
}

fn changed(answer: Answer, index: u64) -> Reply {
    Reply { response: Response::Changed { answer, index }, index, stale: false }
}
