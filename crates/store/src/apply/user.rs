//! Users come, change and go. They travel with the cluster's record, by name.

use model::{
    access::{MAX_USERS, User, UserChange, UserOrigin, UserSpec},
    command::{Answer, Rejection},
    id::UserId,
    message,
};

use crate::{requests::Outcome, resolve::missing, write::Writer};

impl Writer<'_> {
    pub(super) fn create_user(&mut self, id: UserId, spec: &UserSpec) -> Outcome {
        self.add_user(id, spec, None)
    }

    /// One with an `origin` is there to keep its logins out, and so is disabled.
    pub(super) fn add_user(&mut self, id: UserId, spec: &UserSpec, origin: Option<UserOrigin>) -> Outcome {
        let mut cluster = self.next_cluster()?;
        let taken = |user: &&User| user.spec.name == spec.name || user.id == id;
        if cluster.users.iter().any(|user| taken(&user)) {
            return Err(Rejection::Exists { kind: "user".into(), name: spec.name.clone() });
        }
        if cluster.users.len() >= MAX_USERS {
            let message = message!(TooManyUsers { max: MAX_USERS });
            return Err(Rejection::Conflict(message));
        }
        let (by, created) = (self.actor.clone(), self.at);
        let user = User {
            id,
            spec: spec.clone(),
            disabled: origin.is_some(),
            by,
            created,
            changed: created,
            origin,
        };
        cluster.users.insert(user);
        self.put_cluster(cluster);
        Ok(Answer::User { id })
    }

    pub(super) fn update_user(&mut self, id: UserId, change: &UserChange) -> Outcome {
        let mut cluster = self.next_cluster()?;
        let user = cluster.users.find_mut(|user| user.id == id).ok_or_else(|| missing("user", id))?;
        if user.origin.is_some() && (change.roles.is_some() || change.life.is_some()) {
            return Err(Rejection::Conflict(message!(UserManagedByLogin { user: user.spec.name })));
        }
        let old = user.clone();
        if let Some(roles) = &change.roles {
            user.spec.roles.clone_from(roles);
        }
        user.spec.life = change.life.unwrap_or(user.spec.life);
        user.disabled = change.disabled.unwrap_or(user.disabled);
        if *user != old {
            user.changed = self.at;
            self.put_cluster(cluster);
        }
        Ok(Answer::User { id })
    }

    pub(super) fn revoke_init_certificate(&mut self) -> Outcome {
        let mut cluster = self.next_cluster()?;
        cluster.init_revoked = true;
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(super) fn remove_user(&mut self, id: UserId) -> Outcome {
        let mut cluster = self.next_cluster()?;
        self.store.user(id).ok_or_else(|| missing("user", id))?;
        cluster.users.retain(|user| user.id != id);
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }
}
