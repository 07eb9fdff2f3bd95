//! Which credentials were valid at a point in time. Nodes store this list, so that managers with an
//! older state can repeat the revocations that they have lost.

use std::collections::BTreeSet;

use model::{
    access::{User, UserChange, binding::Binding, deployer::DeployToken},
    cluster::{ObjectKind, restore::CONFIRM_COMMAND},
    command::Command,
    hash::Fnv,
    id::{NodeId, UserId},
    login::LoginMethod,
    message,
    status::Message,
    time::ClusterTime,
};
use serde::{Deserialize, Serialize};
use store::Store;

/// Removed nodes that are listed, the latest ones. Listing the valid nodes instead would send the
/// list to every node at every join.
const MAX_REMOVED_NODES: usize = 256;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CredentialList {
    at: ClusterTime,
    /// Fingerprints of the users and their roles, deploy tokens, deploy bindings and login methods.
    valid: BTreeSet<u64>,
    removed_nodes: Vec<NodeId>,
    /// Login method and name of each disabled directory user. The enabled ones come and go with
    /// their logins, and are not listed.
    blocked_logins: Vec<(String, String)>,
    /// The certificate of `orch-manager init` was revoked.
    init_revoked: bool,
}

impl CredentialList {
    pub(crate) fn of(store: &Store) -> Self {
        let valid = local_users(store)
            .flat_map(user_fingerprints)
            .chain(store.deploy_tokens().iter().map(token_fingerprint))
            .chain(store.bindings().iter().map(binding_fingerprint))
            .chain(store.login_methods().iter().map(method_fingerprint));
        let removed_nodes: Vec<NodeId> = store.removed_nodes().collect();
        let blocked = store.users().iter().filter(|user| user.disabled);
        Self {
            at: store.time(),
            init_revoked: is_init_revoked(store),
            valid: valid.collect(),
            removed_nodes: removed_nodes[removed_nodes.len().saturating_sub(MAX_REMOVED_NODES)..].to_vec(),
            blocked_logins: blocked
                .filter_map(|user| Some((user.origin.as_ref()?.method.clone(), user.spec.name.clone())))
                .collect(),
        }
    }

    pub(super) fn has_same_entries(&self, other: &Self) -> bool {
        (&self.valid, &self.removed_nodes, &self.blocked_logins, self.init_revoked)
            == (&other.valid, &other.removed_nodes, &other.blocked_logins, other.init_revoked)
    }

    /// Commands that revoke what `store` accepts although it was invalid when this list was made.
    /// Empty if `store` descends from the list's state. A user who lost a role is disabled too.
    pub(super) fn revocations(&self, store: &Store) -> Vec<Command> {
        let is_revoked = |changed: ClusterTime, print: u64| changed < self.at && !self.valid.contains(&print);
        let users = local_users(store)
            .filter(|user| user_fingerprints(user).any(|print| is_revoked(user.changed, print)))
            .map(|user| disable(user.id));
        let tokens = (store.deploy_tokens().iter())
            .filter(|token| is_revoked(token.created, token_fingerprint(token)))
            .map(|token| Command::RemoveDeployToken { name: token.spec.name.clone() });
        let bindings = (store.bindings().iter())
            .filter(|binding| is_revoked(binding.created, binding_fingerprint(binding)))
            .map(|binding| Command::delete(ObjectKind::DeployBinding, &binding.spec.name));
        let methods = (store.login_methods().iter())
            .filter(|method| is_revoked(method.set, method_fingerprint(method)))
            .map(|method| Command::RemoveLoginMethod { name: method.spec.name.clone() });
        let nodes = (self.removed_nodes.iter())
            .filter(|id| store.node(**id).is_some())
            .map(|id| Command::RemoveNode { id: *id, force: true });
        let init = (self.init_revoked && !is_init_revoked(store)).then_some(Command::RevokeInitCertificate);
        users.chain(tokens).chain(bindings).chain(methods).chain(nodes).chain(init).collect()
    }

    /// Commands that disable the directory users who were disabled when this list was made.
    pub(super) fn login_blocks(&self, store: &Store, mut next_id: impl FnMut() -> u64) -> Vec<Command> {
        let block = |(method, name): &(String, String)| {
            store.login_method(method)?;
            match store.users().iter().find(|user| user.spec.name == *name) {
                Some(user) => (!user.disabled && user.changed < self.at).then(|| disable(user.id)),
                None => Some(Command::DisableLogin {
                    id: UserId(next_id()),
                    method: method.clone(),
                    name: name.clone(),
                }),
            }
        };
        self.blocked_logins.iter().filter_map(block).collect()
    }
}

/// Whether the state accepts a credential that the lost history may have revoked.
pub(super) fn has_any(store: &Store) -> bool {
    local_users(store).next().is_some()
        || !(store.deploy_tokens().is_empty()
            && store.bindings().is_empty()
            && store.login_methods().is_empty())
}

pub(super) fn unchecked_message() -> Message {
    message!(CredentialsUnchecked { command: CONFIRM_COMMAND })
}

fn is_init_revoked(store: &Store) -> bool {
    store.cluster().is_some_and(|cluster| cluster.init_revoked)
}

fn local_users(store: &Store) -> impl Iterator<Item = &User> {
    store.users().iter().filter(|user| !user.disabled && user.origin.is_none())
}

fn disable(id: UserId) -> Command {
    Command::UpdateUser { id, change: UserChange { disabled: Some(true), ..UserChange::default() } }
}

fn user_fingerprints(user: &User) -> impl Iterator<Item = u64> {
    let roles = user.spec.roles.iter().map(|role| fingerprint("role", user.id.0, &role.to_string()));
    roles.chain([fingerprint("user", user.id.0, "")])
}

fn token_fingerprint(token: &DeployToken) -> u64 {
    fingerprint("deploy token", token.id.0, "")
}

fn binding_fingerprint(binding: &Binding) -> u64 {
    fingerprint("deploy binding", 0, &binding.spec.name)
}

fn method_fingerprint(method: &LoginMethod) -> u64 {
    fingerprint("login method", 0, &method.spec.name)
}

/// Nodes keep fingerprints across upgrades, so the inputs must not change.
fn fingerprint(kind: &str, id: u64, name: &str) -> u64 {
    let mut hash = Fnv::new();
    hash.write(kind.as_bytes());
    hash.write_u64(id);
    hash.write(name.as_bytes());
    hash.finish_mixed()
}
