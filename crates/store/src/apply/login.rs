//! Login methods come, change and go; and who proved oneself by one comes in.
//!
//! A person is one user as long as the login holds, however often it logs in, from however many machines: by what it is there
//! (its subject), never by its name. Users whose login is over are forgotten when somebody logs in, so that they do not pile up;
//! one that an admin has disabled is kept, or the next login would let it in.

use model::{
    access::{MAX_USERS, User, UserOrigin, UserSpec},
    cluster::{
        Cluster,
        sealed::{KeyId, LoginAt, Sealed},
    },
    command::{Answer, Rejection},
    id::UserId,
    login::{LogIn, LoginMethod, LoginMethodSpec, MAX_METHODS},
    message,
    time::ClusterTime,
};
use planted::Bug;

use super::cluster::{not_sealed_so, sealed_now};
use crate::{requests::Outcome, resolve::missing, write::Writer};

impl Writer<'_> {
    pub(super) fn set_login_method(&mut self, spec: &LoginMethodSpec, password: Option<&Sealed>) -> Outcome {
        let mut cluster = self.next_cluster()?;
        if spec.account().is_some() != password.is_some() {
            let message = message!(LoginPasswordMismatch);
            return Err(Rejection::Invalid(message));
        }
        let former = self.store.login_method(&spec.name);
        let kept = former.is_some_and(|former| former.password.as_ref() == password);
        if kept && former.is_some_and(|former| former.spec == *spec) {
            // A retry, or the same again.
            return Ok(Answer::Done);
        }
        if !kept {
            sealed_now(&cluster, password)?;
        }
        let (spec, password, by) = (spec.clone(), password.cloned(), self.actor.clone());
        let methods = &mut cluster.login_methods;
        methods.remove(&spec.name);
        methods.insert(LoginMethod { spec, password, by, set: self.at });
        if methods.len() > MAX_METHODS {
            let message = message!(TooManyLoginMethods { max: MAX_METHODS });
            return Err(Rejection::Conflict(message));
        }

        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    /// It is declared as before: whoever is being let in by it is.
    pub(super) fn reseal_account(
        &mut self,
        method: &str,
        set: ClusterTime,
        from: Option<KeyId>,
        value: &Sealed,
    ) -> Outcome {
        let mut cluster = self.next_cluster()?;
        let active = cluster.keys.active;
        let known = cluster.login_methods.find_mut(|known| known.spec.name == method && known.set == set);
        let known = known.filter(|known| known.password.is_some() && known.key() == from);
        let known = known.filter(|_| value.key == active);
        let known = known.ok_or_else(|| not_sealed_so(&LoginAt::Directory(method.to_owned())))?;
        known.password = Some(value.clone());
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(super) fn remove_login_method(&mut self, name: &str) -> Outcome {
        let mut cluster = self.next_cluster()?;
        self.store.login_method(name).ok_or_else(|| missing("login method", name))?;
        cluster.login_methods.remove(name);
        let of_it = |user: &User| user.origin.as_ref().is_some_and(|origin| origin.method == name);
        cluster.users.retain(|user| !of_it(user));
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }

    pub(super) fn disable_login(&mut self, id: UserId, method: &str, name: &str) -> Outcome {
        let life = self.store.login_method(method).ok_or_else(|| missing("login method", method))?.spec.life;
        let origin =
            UserOrigin { method: method.to_owned(), subject: anybody_called(name), expires: self.at };
        self.add_user(id, &UserSpec { name: name.to_owned(), roles: Vec::new(), life }, Some(origin))
    }

    pub(super) fn log_in(&mut self, proven: &LogIn) -> Outcome {
        let cluster = self.next_serial(proven.serial)?;
        let is_same = |method: &&LoginMethod| method.set == proven.set || planted::is(Bug::StaleLogin);
        let method = self.store.login_method(&proven.method).filter(is_same);
        let method = method.ok_or_else(|| {
            let name = &proven.method;
            Rejection::Conflict(message!(LoginMethodChanged { name }))
        })?;
        let (at, life) = (self.at, method.spec.life);
        let is_over =
            |user: &User| !user.disabled && user.origin.as_ref().is_some_and(|origin| origin.expires <= at);
        let namesake = anybody_called(&proven.name);
        let is_it = |user: &User| {
            let origin = user.origin.as_ref().filter(|origin| origin.method == proven.method);
            // Whoever keeps somebody out cannot know which capitals the issuer will write.
            let is_kept_out = |subject: &str| user.disabled && subject.eq_ignore_ascii_case(&namesake);
            origin.is_some_and(|it| it.subject == proven.subject || is_kept_out(&it.subject))
        };
        let mut users = cluster.users.clone();
        users.retain(|user| !is_over(user) || is_it(user));
        let spec = |name: &str| UserSpec { name: name.to_owned(), roles: proven.roles.clone(), life };
        let expires = at + life;
        let id = match users.filter_mut(is_it).into_iter().max_by_key(|user| user.disabled) {
            Some(user) if user.disabled => {
                return Err(self.store.known_user(user.id, &user.spec.name).err().unwrap_or_else(|| {
                    Rejection::Unwelcome(message!(LoginOfDisabledUser { user: user.spec.name }))
                }));
            }
            Some(user) => {
                // Another machine's certificate lives as long as it was told.
                let later = user.origin.as_ref().map_or(expires, |origin| origin.expires.max(expires));
                user.spec = spec(&user.spec.name);
                (user.changed, user.origin) = (at, Some(origin_of(proven, later)));
                user.id
            }
            None => {
                self.has_room(&users, proven)?;
                let origin = Some(origin_of(proven, expires));
                let (id, by, spec) = (proven.id, self.actor.clone(), spec(&proven.name));
                users.insert(User { id, spec, disabled: false, by, created: at, changed: at, origin });

                id
            }
        };
        self.put_cluster(Cluster { users, ..cluster });
        Ok(Answer::User { id })
    }

    fn has_room(&self, users: &[User], proven: &LogIn) -> Result<(), Rejection> {
        if users.len() >= MAX_USERS {
            let message = message!(TooManyUsers { max: MAX_USERS });
            return Err(Rejection::Conflict(message));
        }
        if users.iter().any(|user| user.id == proven.id) {
            return Err(Rejection::Exists { kind: "user".into(), name: proven.name.clone() });
        }
        match users.iter().find(|user| user.spec.name == proven.name) {
            None => Ok(()),
            Some(user) => Err(Rejection::Conflict(message!(UserNameTaken {
                user: proven.name,
                origin: user.origin.as_ref().map_or("made by an admin", |origin| &*origin.subject)
            }))),
        }
    }
}

/// The subject of a user that was disabled before any login said who it is.
fn anybody_called(name: &str) -> String {
    format!("anybody who would be {name}")
}

fn origin_of(proven: &LogIn, expires: ClusterTime) -> UserOrigin {
    UserOrigin { method: proven.method.clone(), subject: proven.subject.clone(), expires }
}
