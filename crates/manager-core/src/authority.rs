//! Another authority in place of the present one, with nodes away.
//!
//! The shell of the leader makes it and has the present one vouch for it. From the entry on, everything is issued by the new one, and
//! what the earlier one has issued counts still. Managers and nodes are told, and ask for certificates of the new one. Whoever
//! was away finds the way over the former one's voucher, the bridge. When an admin finishes the rotation, what the former one has issued
//! counts no more; a node that was away all the time comes back by proof of the key that the state knows of it.

use model::{
    cluster::{Authority, Former},
    command::Command,
    message,
    node::Node,
    request::{ApiError, AuthorityView, ErrorCode, FormerView, NodeBehind, Successor, Waiting},
    session::ManagerMessage,
    status::SubjectKind,
};

use crate::{Action, Manager, session::State};

impl Manager {
    /// The entry that puts another authority in the present one's place.
    ///
    /// # Errors
    /// There is no data key, or the lead has just come here.
    pub(crate) fn rotate_authority(
        &mut self,
        current: String,
        successor: Option<Box<Successor>>,
    ) -> Result<Command, ApiError> {
        let Some(successor) = successor else {
            // The lead came here after the shell had looked.
            return Err(ApiError::new(ErrorCode::Unavailable, message!(LeaderJustChanged)));
        };
        let Successor { certificate, bridge, key } = *successor;
        let sealed = self.seal_authority(&certificate, &key)?;
        Ok(Command::RotateAuthority { current, certificate, bridge, sealed })
    }

    /// The entry that ends the trust in the authority of before.
    ///
    /// # Errors
    /// A manager is not heard: it may have crashed before it stored the
    /// certificate that it was issued, and would be shut out for good.
    pub(crate) fn finish_rotation(&self, current: String, leave_behind: bool) -> Result<Command, ApiError> {
        let alive = self.alive();
        let away = self.store.members().find(|member| !alive.contains(&member.id));
        // Of those that were issued none the state says so.
        if let Some(member) = away.filter(|_| self.store.members_behind().next().is_none()) {
            let message = message!(ManagerNotHeard { name: member.name });
            return Err(ApiError::new(ErrorCode::Unavailable, message));
        }
        Ok(Command::FinishRotation { current, leave_behind })
    }

    pub(crate) fn authority_view(&self) -> Result<AuthorityView, ApiError> {
        let none = || ApiError::new(ErrorCode::Unavailable, message!(NotBootstrapped));
        let Authority { certificate, former, .. } = &self.store.cluster().ok_or_else(none)?.authority;
        let former_view = |former: &Former| FormerView {
            certificate: former.certificate.clone(),
            replaced: former.replaced,
            trusted: former.trusted,
        };
        let behind = |node: &Node| NodeBehind {
            name: node.facts.hostname.clone(),
            state: node.state,
            returns: node.key.is_some(),
        };
        let rotation = former.first().filter(|former| former.trusted);
        let tokens = self.store.deploy_tokens().iter();
        // Older ones have ended with an earlier authority.
        let since = former.get(1).map(|earlier| earlier.replaced).unwrap_or_default();
        let tokens =
            tokens.filter(|token| rotation.is_some_and(|of| (since..=of.replaced).contains(&token.created)));
        Ok(AuthorityView {
            certificate: certificate.clone(),
            former: former.iter().map(former_view).collect(),
            managers: self.store.members_behind().map(|member| member.name.clone()).collect(),
            nodes: self.store.nodes_behind().map(behind).collect(),
            deploy_tokens: tokens.map(|token| token.spec.name.clone()).collect(),
        })
    }

    /// A rotation waits for an admin.
    pub(crate) fn rotation_waits(&self) -> Option<Waiting> {
        let former = self.store.cluster()?.authority.rotation()?;
        let (managers, nodes) = (self.store.members_behind().count(), self.store.nodes_behind().count());
        let why = message!(AuthorityRotationPending { managers, nodes });
        Some(Waiting::new(SubjectKind::Cluster.named("authority"), why, former.replaced))
    }

    /// Tells the shell, and where this member leads the agents, what the authority is by now.
    pub(crate) fn tell_authority(&mut self) {
        if !std::mem::take(&mut self.notified.authority_due) {
            return;
        }
        let Some(cluster) = self.store.cluster() else { return };
        let me = self.config.member;
        let now = (cluster.authority.bundle(), self.store.members_behind().any(|member| member.id == me));
        if self.notified.authority.as_ref() == Some(&now) {
            return;
        }
        let before = self.notified.authority.replace(now.clone());
        let (bundle, renew) = now;
        self.act(Action::Authority { bundle: bundle.clone(), renew });
        if before.is_none_or(|(known, _)| known != bundle) {
            let connections: Vec<u64> = self.sessions.by_connection.keys().copied().collect();
            connections.into_iter().for_each(|connection| self.tell_agent_of_authority(connection, false));
        }
    }

    /// Tells an agent whose session is open what the authority is, unless it has been the only one ever.
    /// `is_stale`: the state may have an older key of the node, which then has to get a new one.
    pub(crate) fn tell_agent_of_authority(&mut self, connection: u64, is_stale: bool) {
        let Some(cluster) = self.store.cluster() else { return };
        let Some(session) = self.sessions.by_connection.get(&connection) else { return };
        if !matches!(session.state, State::Open(_)) || (cluster.authority.former.is_empty() && !is_stale) {
            return;
        }
        let behind = |node: &Node| cluster.authority.is_behind(node.certificate, node.joined);
        let renew = is_stale || self.store.node(session.node).is_some_and(behind);
        let message = ManagerMessage::Authority { bundle: cluster.authority.bundle(), renew };
        self.act(Action::SendAgent { connection, message });
    }
}
