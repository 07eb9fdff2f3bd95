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
    status::SubjectKind,
};
use store::Store;

use crate::{Action, effects::Effects, pki::Pki, raft::Raft};

impl Pki {
    /// The entry that puts another authority in the present one's place.
    ///
    /// # Errors
    /// There is no data key, or the lead has just come here.
    pub(crate) fn rotate_authority(
        &mut self,
        raft: &Raft,
        current: String,
        successor: Option<Box<Successor>>,
    ) -> Result<Command, ApiError> {
        let Some(successor) = successor else {
            // The lead came here after the shell had looked.
            return Err(ApiError::new(ErrorCode::Unavailable, message!(LeaderJustChanged)));
        };
        let Successor { certificate, bridge, key } = *successor;
        let sealed = self.seal_authority(raft, &certificate, &key)?;
        Ok(Command::RotateAuthority { current, certificate, bridge, sealed })
    }

    /// Tells the shell about a change of the CA. Returns whether the bundle is new.
    pub(crate) fn tell_authority(&mut self, raft: &Raft, effects: &mut Effects) -> bool {
        if !std::mem::take(&mut self.is_authority_due) {
            return false;
        }
        let Some(cluster) = raft.store().cluster() else { return false };
        let me = raft.config().member;
        let now = (cluster.authority.bundle(), raft.store().members_behind().any(|member| member.id == me));
        if self.told_authority.as_ref() == Some(&now) {
            return false;
        }
        let before = self.told_authority.replace(now.clone());
        let (bundle, renew) = now;
        effects.act(Action::Authority { bundle: bundle.clone(), renew });
        before.is_none_or(|(known, _)| known != bundle)
    }
}

/// The entry that ends the trust in the authority of before.
///
/// # Errors
/// A manager is not heard: it may have crashed before it stored the
/// certificate that it was issued, and would be shut out for good.
pub(crate) fn finish_rotation(raft: &Raft, current: String, leave_behind: bool) -> Result<Command, ApiError> {
    let alive = raft.alive();
    let away = raft.store().members().find(|member| !alive.contains(&member.id));
    // Of those that were issued none the state says so.
    if let Some(member) = away.filter(|_| raft.store().members_behind().next().is_none()) {
        let message = message!(ManagerNotHeard { name: member.name });
        return Err(ApiError::new(ErrorCode::Unavailable, message));
    }
    Ok(Command::FinishRotation { current, leave_behind })
}

pub(crate) fn authority_view(store: &Store) -> Result<AuthorityView, ApiError> {
    let none = || ApiError::new(ErrorCode::Unavailable, message!(NotBootstrapped));
    let Authority { certificate, former, .. } = &store.cluster().ok_or_else(none)?.authority;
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
    let tokens = store.deploy_tokens().iter();
    // Older ones have ended with an earlier authority.
    let since = former.get(1).map(|earlier| earlier.replaced).unwrap_or_default();
    let tokens =
        tokens.filter(|token| rotation.is_some_and(|of| (since..=of.replaced).contains(&token.created)));
    Ok(AuthorityView {
        certificate: certificate.clone(),
        former: former.iter().map(former_view).collect(),
        managers: store.members_behind().map(|member| member.name.clone()).collect(),
        nodes: store.nodes_behind().map(behind).collect(),
        deploy_tokens: tokens.map(|token| token.spec.name.clone()).collect(),
    })
}

/// A rotation waits for an admin.
pub(crate) fn rotation_waits(store: &Store) -> Option<Waiting> {
    let former = store.cluster()?.authority.rotation()?;
    let (managers, nodes) = (store.members_behind().count(), store.nodes_behind().count());
    let why = message!(AuthorityRotationPending { managers, nodes });
    Some(Waiting::new(SubjectKind::Cluster.named("authority"), why, former.replaced))
}
