//! The cluster's settings and authority, its members, its join tokens.

use std::sync::Arc;

use model::{
    access::identity::JoinRole,
    cluster::{
        Authority, Cluster, ClusterSettings, Member, Token,
        sealed::{DataKeys, KeyId, KeyRecord, LoginAt, Sealed},
    },
    command::{Answer, Rejection},
    event::ObjectChange,
    id::{ClusterId, MemberId, NodeId, TokenId},
    registry::SealedLogin,
    service::task::Task,
    time::ClusterTime,
};

use model::{message, status::Message};
use planted::Bug;

use super::joiner::approved;
use crate::{requests::Outcome, resolve::missing, write::Writer};

/// Join tokens at a time: each is a way in, and a person hands it out.
const MAX_TOKENS: usize = 1024;
/// Members at a time: five vote in a large cluster, the rest are changes under way.
const MAX_MEMBERS: usize = 32;
/// The serial number of the first manager's certificate, which `init` signs before there is a log.
const FIRST_SERIAL: u64 = 1;
/// The data key that a cluster is founded with.
const FIRST_KEY: KeyId = KeyId(1);

impl Writer<'_> {
    pub(super) fn bootstrap(
        &mut self,
        id: ClusterId,
        settings: &ClusterSettings,
        authority: &Authority,
        (name, address): (&str, &str),
        data_key: Option<u64>,
    ) -> Outcome {
        if let Some(cluster) = &self.store.cluster {
            return Err(Rejection::Conflict(message!(AlreadyBootstrapped { cluster: cluster.id })));
        }
        let first = MemberId(1);
        self.put_cluster(Cluster {
            id,
            generation: self.generation,
            settings: settings.clone(),
            authority: authority.clone(),
            last_serial: FIRST_SERIAL,
            last_member: first,
            created: self.at,
            keys: data_key.map(|fingerprint| first_key(fingerprint, self.at)).unwrap_or_default(),
            ..Cluster::default()
        });
        self.add_member(first, name, address, None, message!(ClusterCreated));
        if data_key.is_some() {
            self.update_member(first, address, "", Some(FIRST_KEY))?;
        }
        Ok(Answer::Member { id: first })
    }

    pub(super) fn set_settings(&mut self, settings: &ClusterSettings) -> Outcome {
        let mut cluster = self.next_cluster()?;
        // A move or a failover may have given a volume another home since the settings were read.
        let mut volume_homes = cluster.settings.volume_homes.clone();
        for (volume, home) in &settings.volume_homes {
            if volume_homes.insert(volume.clone(), *home) != Some(*home) {
                self.suspend_for_new_home(&mut cluster, volume, *home);
            }
        }
        let settings = ClusterSettings { volume_homes, ..settings.clone() };
        if cluster.settings != settings {
            self.put_cluster(Cluster { settings, ..cluster });
        }
        Ok(Answer::Done)
    }

    pub(super) fn note_repository_key(&mut self, fingerprint: &str) -> Outcome {
        self.put_cluster(Cluster { keyed_repository: fingerprint.to_owned(), ..self.next_cluster()? });
        Ok(Answer::Done)
    }

    pub(super) fn reseal_login(
        &mut self,
        host: &str,
        set: ClusterTime,
        from: Option<KeyId>,
        value: &Sealed,
    ) -> Outcome {
        let mut cluster = self.next_cluster()?;
        let active = cluster.keys.active;
        let known = cluster.registries.find_mut(|known| known.spec.host == host && known.set == set);
        let known = known.filter(|known| known.spec.login_key() == Some(from));
        let known = known.filter(|_| value.key == active);
        let Some((known, kind)) = known.and_then(|known| known.spec.login_kind().map(|kind| (known, kind)))
        else {
            return Err(not_sealed_so(&LoginAt::Registry(host.to_owned())));
        };
        (known.spec.login, known.spec.sealed) = (None, Some(SealedLogin { kind, value: value.clone() }));
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(super) fn reseal_authority(&mut self, from: Option<KeyId>, value: &Sealed) -> Outcome {
        let mut cluster = self.next_cluster()?;
        let present = cluster.authority.sealed.as_ref().map(|sealed| sealed.key);
        if present != from || value.key != cluster.keys.active {
            return Err(Rejection::Conflict(message!(AuthorityResealed)));
        }
        (cluster.authority.key, cluster.authority.sealed) = (String::new(), Some(value.clone()));
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(super) fn certificate_issued(
        &mut self,
        serial: u64,
        node: Option<NodeId>,
        proven: Option<u64>,
        member: Option<MemberId>,
        key: Option<&String>,
    ) -> Outcome {
        let cluster = self.next_serial(serial)?;
        let member = match member {
            None => None,
            Some(id) => Some(self.store.members.get(&id).cloned().ok_or_else(|| missing("manager", id))?),
        };
        let node = match node {
            None => None,
            Some(id) => Some(self.store.nodes.get(&id).cloned().ok_or_else(|| missing("node", id))?),
        };
        if let (Some(node), Some(proven)) = (&node, proven)
            && !node.is_proven_by(proven)
        {
            let message = message!(CertificateNotNewest { proven, node: node.facts.hostname });
            return Err(Rejection::Conflict(message));
        }
        self.put_cluster(cluster);
        if let Some(node) = node {
            let mut node = (*node).clone();
            (node.certificate, node.proven) = (serial, proven);
            if !planted::is(Bug::NodeKeyForgotten) {
                node.key = key.cloned();
            }
            node.generation = self.generation;
            self.node_event(&node, ObjectChange::Updated, message!(CertificateIssued { serial }));
            self.put_node(node);
        }
        if let Some(member) = member {
            self.put_member(Member { certificate: serial, generation: self.generation, ..(*member).clone() });
        }
        Ok(Answer::Done)
    }

    pub(super) fn create_token(&mut self, token: &Token) -> Outcome {
        if self.store.tokens.contains_key(&token.id) {
            return Err(Rejection::Exists { kind: "token".into(), name: token.id.to_string() });
        }
        if token.uses_left == 0 || token.expires <= self.at {
            return Err(Rejection::Invalid(message!(JoinTokenUseless)));
        }
        if self.store.tokens.len() >= MAX_TOKENS {
            let message = message!(TooManyJoinTokens { max: MAX_TOKENS });
            return Err(Rejection::Conflict(message));
        }
        self.put_token(token.clone());
        let message = message!(JoinTokenCreated { role: token.role, uses: token.uses_left });
        self.token_event(token.id, ObjectChange::Created, message);
        Ok(Answer::Token { id: token.id, expires: token.expires })
    }

    pub(super) fn revoke_token(&mut self, id: TokenId) -> Outcome {
        if !self.store.tokens.contains_key(&id) {
            return Err(missing("token", id));
        }
        self.remove_token(id);
        self.token_event(id, ObjectChange::Removed, message!(Revoked));
        Ok(Answer::Done)
    }

    /// A token that admits to a role now.
    pub(super) fn usable_token(&self, id: TokenId, role: JoinRole) -> Result<Arc<Token>, Rejection> {
        let refuse = |why: Message| Rejection::Token { id, role, why };
        let token = self.store.tokens.get(&id);
        let token = token.ok_or_else(|| refuse(message!(JoinTokenUnknown)))?;
        if token.role != role {
            return Err(refuse(message!(JoinTokenOfOtherRole { role: token.role })));
        }
        if token.expires <= self.at {
            return Err(refuse(message!(JoinTokenExpired { expires: token.expires })));
        }
        if token.uses_left == 0 {
            return Err(refuse(message!(JoinTokenExhausted)));
        }
        Ok(token.clone())
    }

    /// Takes one use of a token that [`usable_token`](Self::usable_token) gave.
    pub(super) fn use_token(&mut self, token: &Token) {
        let uses_left = token.uses_left.saturating_sub(1);
        self.put_token(Token { uses_left, ..token.clone() });
        self.token_event(token.id, ObjectChange::Updated, message!(JoinTokenUsed { uses_left }));
    }

    /// The cluster to put back when a certificate gets this serial number, which is the next one.
    pub(super) fn next_serial(&self, serial: u64) -> Result<Cluster, Rejection> {
        let cluster = self.next_cluster()?;
        if cluster.last_serial.checked_add(1) == Some(serial) {
            return Ok(Cluster { last_serial: serial, ..cluster });
        }
        Err(Rejection::Conflict(message!(SerialTaken { serial, last: cluster.last_serial })))
    }

    pub(super) fn join_member(
        &mut self,
        id: MemberId,
        token: TokenId,
        (name, address): (&str, &str),
        serial: u64,
        fingerprint: &str,
        replaces: Option<MemberId>,
    ) -> Outcome {
        let former = match replaces {
            Some(old) => Some(self.store.members.get(&old).cloned().ok_or_else(|| missing("manager", old))?),
            None => None,
        };
        let token = self.usable_token(token, JoinRole::Manager)?;
        let cluster = self.next_serial(serial)?;
        approved(&cluster, fingerprint, name)?;
        if cluster.last_member.0.checked_add(1) != Some(id.0) {
            let message = message!(ManagerIdTaken { id, last: cluster.last_member });
            return Err(Rejection::Conflict(message));
        }
        if self.store.members.len() >= MAX_MEMBERS && former.is_none() {
            let message = message!(TooManyManagers { max: MAX_MEMBERS });
            return Err(Rejection::Conflict(message));
        }
        self.use_token(&token);
        self.put_cluster(Cluster { last_member: id, ..cluster });
        let message = match former {
            Some(former) => {
                self.remove_member(former.id);
                let message = message!(ManagerLostData { id });
                self.member_event(&former, ObjectChange::Removed, message);
                message!(ManagerRejoined { former: former.id })
            }
            None => message!(ManagerJoined),
        };
        self.add_member(id, name, address, replaces, message);
        Ok(Answer::Member { id })
    }

    pub(super) fn replace_member(
        &mut self,
        old: MemberId,
        id: MemberId,
        address: &str,
        serial: u64,
    ) -> Outcome {
        let former = self.store.members.get(&old).cloned().ok_or_else(|| missing("manager", old))?;
        let cluster = self.next_serial(serial)?;
        if cluster.last_member.0.checked_add(1) != Some(id.0) {
            let message = message!(ManagerIdTaken { id, last: cluster.last_member });
            return Err(Rejection::Conflict(message));
        }
        self.put_cluster(Cluster { last_member: id, ..cluster });
        self.remove_member(old);
        self.member_event(&former, ObjectChange::Removed, message!(ManagerLostLog { id }));
        self.add_member(id, &former.name, address, Some(old), message!(ManagerReplaced { old }));
        Ok(Answer::Member { id })
    }

    pub(super) fn update_member(
        &mut self,
        id: MemberId,
        address: &str,
        version: &str,
        key: Option<KeyId>,
    ) -> Outcome {
        let old = self.store.members.get(&id).cloned().ok_or_else(|| missing("manager", id))?;
        if key > old.key {
            self.put_member(Member { key, generation: self.generation, ..(*old).clone() });
        }
        let old = self.store.members.get(&id).cloned().unwrap_or(old);
        if old.address != address || old.version != version {
            let mut member = (*old).clone();
            address.clone_into(&mut member.address);
            version.clone_into(&mut member.version);
            member.generation = self.generation;
            let message = message!(ManagerUpdated { version, address });
            self.member_event(&member, ObjectChange::Updated, message);
            self.put_member(member);
        }
        Ok(Answer::Member { id })
    }

    pub(super) fn remove_member_of(&mut self, id: MemberId) -> Outcome {
        let member = self.store.members.get(&id).cloned().ok_or_else(|| missing("manager", id))?;
        if self.store.members.len() == 1 {
            return Err(Rejection::Conflict(message!(LastManager { id })));
        }
        self.remove_member(id);
        self.member_event(&member, ObjectChange::Removed, message!(ManagerLeft));
        Ok(Answer::Member { id })
    }

    pub(super) fn recover_members(
        &mut self,
        survivor: MemberId,
        address: &str,
        from_backup: bool,
        rehearsal: bool,
    ) -> Outcome {
        let mut cluster = self.next_cluster()?;
        if survivor <= cluster.last_member {
            return Err(Rejection::Conflict(message!(ManagerIdReused {
                survivor,
                last: cluster.last_member
            })));
        }
        let old: Vec<Arc<Member>> = self.store.members.values().cloned().collect();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let same = old.iter().find(|member| member.address == address);
        let name = same.map_or_else(|| host.to_owned(), |member| member.name.clone());
        for member in &old {
            self.remove_member(member.id);
            self.member_event(member, ObjectChange::Removed, message!(ManagerLeftBehind));
        }
        // Other managers may have gone on without the survivor, which is as old as a backup then.
        if from_backup || old.len() > 1 {
            self.mark_restored(&mut cluster, self.at);
        }
        if rehearsal {
            // No real node connects to a rehearsal, so there is nothing to protect.
            cluster.pending_restore = None;
            (cluster.rehearsal, cluster.alerts, cluster.deliveries) =
                (true, Default::default(), Arc::default());
        }
        self.put_cluster(Cluster { last_member: survivor, ..cluster });
        self.add_member(survivor, &name, address, None, message!(ManagerSurvived));
        Ok(Answer::Member { id: survivor })
    }

    /// Any replica with a volume of its own may have been replaced since, by another release too.
    pub(super) fn doubt_writers(&mut self) {
        let store = &*self.store;
        let services = store.services().filter(|service| service.job.is_none());
        let writers = services.flat_map(|service| {
            let writes = |task: &&Task| {
                service.template_of(task.template).is_some_and(|it| it.container.has_exclusive_volume())
            };
            store.replicas_of_service(service.id).filter(writes)
        });
        for mut task in writers.cloned().collect::<Vec<_>>() {
            task.mark_unconfirmed();
            task.generation = self.generation;
            self.put_task(task);
        }
    }

    fn add_member(
        &mut self,
        id: MemberId,
        name: &str,
        address: &str,
        replaces: Option<MemberId>,
        message: Message,
    ) {
        let member = Member {
            id,
            generation: self.generation,
            name: name.to_owned(),
            address: address.to_owned(),
            version: String::new(),
            joined: self.at,
            replaces,
            key: None,
            certificate: 0,
        };
        self.member_event(&member, ObjectChange::Created, message!(ManagerAdded { cause: message, address }));
        self.put_member(member);
    }

    /// The cluster as it is to be put back after this entry's change of it.
    pub(crate) fn next_cluster(&self) -> Result<Cluster, Rejection> {
        Ok(Cluster { generation: self.generation, ..(*self.cluster()?).clone() })
    }

    pub(crate) fn cluster(&self) -> Result<Arc<Cluster>, Rejection> {
        self.store.cluster.clone().ok_or_else(|| Rejection::Conflict(message!(NotBootstrapped)))
    }
}

fn first_key(fingerprint: u64, made: ClusterTime) -> DataKeys {
    DataKeys { active: FIRST_KEY, known: vec![KeyRecord { id: FIRST_KEY, fingerprint, made }] }
}

/// A login that is not as it was before comes sealed with the active key. One that is needs the key that it needed before.
pub(crate) fn sealed_now(cluster: &Cluster, login: Option<&Sealed>) -> Result<(), Rejection> {
    let active = cluster.keys.active;
    if login.is_none_or(|login| login.key == active) {
        return Ok(());
    }
    Err(Rejection::Conflict(message!(DataKeyChanged { active })))
}

pub(super) fn not_sealed_so(at: &LoginAt) -> Rejection {
    Rejection::Conflict(message!(LoginResealed { at }))
}
