//! Logins of registries, passwords of accounts that search directories, and the authority's key: sealed before they enter the log,
//! opened where they are used.
//!
//! What to seal, and with what, is decided when it is proposed; applying it moves bytes. A state of a version before 0.2 has logins of
//! registries and the authority's key in clear: whoever leads seals them, one entry each, as soon as there is a data key and every
//! manager can read such an entry.

use model::{
    cluster::{
        Cluster, Object,
        sealed::{Clear, KeyId, LoginAt, Sealed},
    },
    command::Command,
    login::{LoginMethod, LoginMethodSpec, Password},
    message,
    registry::{Login, LoginKind, RegistrySpec, SealedLogin},
    request::{ApiError, ErrorCode},
    service::{
        item::{Item, ItemKind, ItemSpec, NewVersion},
        template,
    },
    validate::Problem,
};
use seal::{Keyring, Of, Place, SealError};
use store::Store;

use crate::{config::Bootstrap, pki::Pki, raft::Raft};

/// The key of a cluster's authority, PEM.
///
/// # Errors
/// The data key that it is sealed with is not in the keyring.
pub fn authority_key(cluster: &Cluster, ring: &Keyring) -> Result<Clear, SealError> {
    let authority = &cluster.authority;
    match &authority.sealed {
        Some(sealed) => ring.open(&authority_place(cluster.id, &authority.certificate), sealed),
        None => Ok(Clear::new(authority.key.clone())),
    }
}

fn without_key(what: &str, error: SealError) -> ApiError {
    let waits = "it asks the other managers for it; `orchctl secret keys` says what it waits for";
    ApiError::new(ErrorCode::Unavailable, message!(DataKeyMissing { what, error, waits }))
}

fn authority_place(cluster: model::id::ClusterId, certificate: &str) -> Place<'_> {
    Place { cluster, of: Of::Authority { certificate } }
}

impl Pki {
    pub(crate) fn sealed_version(
        &mut self,
        raft: &Raft,
        spec: &ItemSpec,
        number: u64,
        value: &Clear,
    ) -> Result<NewVersion, ApiError> {
        let active = self.active_key(raft)?;
        let of = Of::Item { kind: spec.kind, name: &spec.name, version: number };
        let place = Place { cluster: raft.config().cluster, of };
        let nonce = self.keys.nonce();
        let sealed = self.keys.ring().seal(active, nonce, &place, value.reveal());
        let sealed = sealed.map_err(|error| {
            ApiError::new(ErrorCode::Unavailable, message!(SealingFailed { detail: error }))
        })?;
        let text = std::str::from_utf8(value.reveal()).ok().filter(|_| spec.template);
        let names = text.and_then(|text| template::parse(text).ok());
        let names = names.map(|pieces| template::secrets(&pieces)).unwrap_or_default();
        let size = u32::try_from(value.len()).unwrap_or(u32::MAX);
        Ok(NewVersion { number, value: sealed, size, names })
    }

    /// What is sealed now is sealed with this one.
    pub(super) fn active_key(&self, raft: &Raft) -> Result<KeyId, ApiError> {
        let active = raft.store().data_keys().map_or(KeyId(0), |keys| keys.active);
        if active == KeyId(0) {
            let waits = raft.store().data_keys().and_then(|keys| self.keys_wait(raft, keys));
            let waits = waits.unwrap_or_else(|| message!(DataKeyComing));
            let message = message!(DataKeyNotReady { waits });
            return Err(ApiError::new(ErrorCode::Unavailable, message));
        }
        Ok(active)
    }

    /// The newest value of a secret, for the shell, which shows it to the receiver of an alert.
    ///
    /// # Errors
    /// There is no such secret, or this manager does not have the data key.
    pub(crate) fn secret(&self, raft: &Raft, name: &str) -> Result<Clear, String> {
        let item = raft.store().item(ItemKind::Secret, name);
        let item = item.ok_or_else(|| format!("there is no secret \"{name}\""))?;
        self.unseal(raft, item, item.newest().number).map_err(|error| format!("secret \"{name}\": {error}"))
    }

    /// A version's value.
    pub(crate) fn unseal(&self, raft: &Raft, item: &Item, number: u64) -> Result<Clear, SealError> {
        let (kind, name) = (item.spec.kind, &item.spec.name);
        let place = Place { cluster: raft.config().cluster, of: Of::Item { kind, name, version: number } };
        let version = item.version(number).ok_or(SealError::NoKey(KeyId(0)))?;
        self.keys.ring().open(&place, &version.value)
    }

    /// The key of the cluster's authority, PEM: to sign certificates with.
    ///
    /// # Errors
    /// Unavailable: there is no cluster yet, or this manager does not have the data key yet.
    pub(crate) fn authority_key(&self, store: &Store) -> Result<Clear, ApiError> {
        let none = || ApiError::new(ErrorCode::Unavailable, message!(NotBootstrapped));
        let cluster = store.cluster().ok_or_else(none)?;
        let lacking =
            |error| without_key("the authority's key cannot be opened, so that nothing is issued", error);
        authority_key(cluster, self.keys.ring()).map_err(lacking)
    }

    /// The first entry of a cluster. Its authority's key is sealed if the shell keeps a data key already.
    pub(crate) fn founding(&mut self, raft: &Raft, bootstrap: Bootstrap) -> Command {
        let Bootstrap { mut authority, settings } = bootstrap;
        let (cluster, first, nonce) = (raft.config().cluster, KeyId(1), self.keys.nonce());
        let place = authority_place(cluster, &authority.certificate);
        let sealed = self.keys.ring().seal(first, nonce, &place, authority.key.as_bytes()).ok();
        let data_key =
            sealed.as_ref().and_then(|_| self.keys.ring().get(first)).map(seal::DataKey::fingerprint);
        if sealed.is_some() {
            (authority.key, authority.sealed) = (String::new(), sealed);
        }
        let (name, address) = (raft.config().name.clone(), raft.config().address.clone());
        Command::Bootstrap { cluster, settings, authority, name, address, data_key }
    }

    /// The key of an authority that is to take the present one's place.
    pub(super) fn seal_authority(
        &mut self,
        raft: &Raft,
        certificate: &str,
        key: &Clear,
    ) -> Result<Sealed, ApiError> {
        let (active, cluster, nonce) = (self.active_key(raft)?, raft.config().cluster, self.keys.nonce());
        let sealed =
            self.keys.ring().seal(active, nonce, &authority_place(cluster, certificate), key.reveal());
        sealed.map_err(|error| without_key("the authority's key cannot be sealed", error))
    }

    /// An object as it enters the log. The login that a registry has already stays as it is sealed.
    pub(crate) fn seal_object(&mut self, raft: &Raft, mut object: Object) -> Result<Object, ApiError> {
        if let Object::Registry(spec) = &mut object
            && let Some(kind) = spec.kept_login.take()
        {
            let known = raft.store().registries().iter().find(|known| known.spec.host == spec.host);
            let known = known.filter(|known| known.spec.login_kind() == Some(kind));
            let known = known.ok_or_else(|| {
                let message = message!(RegistryLoginUnknown);
                ApiError::from(vec![Problem { path: "login".into(), message }])
            })?;
            // Whoever does not know the password must not lay it open.
            if spec.plain_http && !known.spec.plain_http {
                let message = message!(RegistryLoginUnencrypted);
                return Err(vec![Problem { path: "login".into(), message }].into());
            }
            (spec.login, spec.sealed) = (known.spec.login.clone(), known.spec.sealed.clone());
        }
        if let Object::Registry(spec) = &mut object
            && let Some(login) = spec.login.take()
        {
            let known = raft.store().registries().iter().find(|known| known.spec.host == spec.host);
            let known = known.filter(|known| {
                self.registry_login(raft, &known.spec).is_ok_and(|kept| kept.as_ref() == Some(&login))
            });
            spec.sealed = match known.and_then(|known| known.spec.sealed.clone()) {
                Some(sealed) => Some(sealed),
                None => Some(self.sealed_login(raft, &spec.host, &login)?),
            };
        }
        Ok(object)
    }

    fn sealed_login(&mut self, raft: &Raft, host: &str, login: &Login) -> Result<SealedLogin, ApiError> {
        let active = self.active_key(raft)?;
        let value = self.seal_login(raft, active, host, login);
        let value = value.map_err(|error| without_key("the login cannot be sealed", error))?;
        Ok(SealedLogin { kind: login.kind(), value })
    }

    fn seal_login(
        &mut self,
        raft: &Raft,
        key: KeyId,
        host: &str,
        login: &Login,
    ) -> Result<Sealed, SealError> {
        let (nonce, kind) = (self.keys.nonce(), login.kind());
        let place = login_place(raft, host, &kind);
        self.keys.ring().seal(key, nonce, &place, login.secret().reveal().as_bytes())
    }

    /// The login at a registry, in clear.
    ///
    /// # Errors
    /// This manager does not have the data key.
    pub(crate) fn registry_login(
        &self,
        raft: &Raft,
        spec: &RegistrySpec,
    ) -> Result<Option<Login>, SealError> {
        let Some(SealedLogin { kind, value }) = &spec.sealed else { return Ok(spec.login.clone()) };
        let secret = self.keys.ring().open(&login_place(raft, &spec.host, kind), value)?;
        kind.with(&secret).map(Some).ok_or(SealError::Altered(value.key))
    }

    /// The declaration with the login in clear, for a question to the registry.
    ///
    /// # Errors
    /// This manager does not have the data key.
    pub(crate) fn open_registry(&self, raft: &Raft, spec: &RegistrySpec) -> Result<RegistrySpec, SealError> {
        Ok(RegistrySpec { login: self.registry_login(raft, spec)?, sealed: None, ..spec.clone() })
    }

    /// A login method as it enters the log. The password that its account has already stays as it is sealed.
    pub(crate) fn login_method(
        &mut self,
        raft: &Raft,
        spec: Box<LoginMethodSpec>,
        password: Option<Password>,
    ) -> Result<Command, ApiError> {
        let password = password.map(|password| self.sealed_account(raft, &spec, &password)).transpose()?;
        Ok(Command::SetLoginMethod { spec, password })
    }

    fn sealed_account(
        &mut self,
        raft: &Raft,
        spec: &LoginMethodSpec,
        password: &Password,
    ) -> Result<Sealed, ApiError> {
        let known = raft.store().login_method(&spec.name).and_then(|known| known.password.clone());
        // For another account or directory it does not open: there it is sealed anew.
        let is_same =
            |sealed: &Sealed| self.open_account(raft, spec, sealed).is_ok_and(|kept| kept == *password);
        if let Some(known) = known.filter(is_same) {
            return Ok(known);
        }
        let active = self.active_key(raft)?;
        let sealed = self.seal_account(raft, active, spec, password);
        sealed.map_err(|error| without_key("the account's password cannot be sealed", error))
    }

    fn seal_account(
        &mut self,
        raft: &Raft,
        key: KeyId,
        spec: &LoginMethodSpec,
        password: &Password,
    ) -> Result<Sealed, SealError> {
        let nonce = self.keys.nonce();
        self.keys.ring().seal(key, nonce, &account_place(raft, spec), password.reveal().as_bytes())
    }

    fn open_account(
        &self,
        raft: &Raft,
        spec: &LoginMethodSpec,
        sealed: &Sealed,
    ) -> Result<Password, SealError> {
        let password = self.keys.ring().open(&account_place(raft, spec), sealed)?;
        let text = std::str::from_utf8(password.reveal());
        text.map(Password::new).map_err(|_| SealError::Altered(sealed.key))
    }

    /// The password of the account that searches a login method's directory, in clear.
    ///
    /// # Errors
    /// This manager does not have the data key: nobody can be judged.
    pub(crate) fn searcher(&self, raft: &Raft, method: &LoginMethod) -> Result<Option<Password>, ApiError> {
        self.account_password(raft, method).map_err(|error| {
            let name = &method.spec.name;
            let what = format!(
                "login method \"{name}\" cannot judge anybody, its account's password cannot be opened"
            );
            without_key(&what, error)
        })
    }

    fn account_password(&self, raft: &Raft, method: &LoginMethod) -> Result<Option<Password>, SealError> {
        method.password.as_ref().map(|sealed| self.open_account(raft, &method.spec, sealed)).transpose()
    }

    /// One login, or the authority's key, sealed with the active key where it is not.
    pub(super) fn reseal_other(&mut self, raft: &Raft, active: KeyId) -> Option<Command> {
        let store = raft.store();
        let behind = |spec: &RegistrySpec| spec.login_key().is_some_and(|with| with != Some(active));
        let registry = store.registries().iter().find(|registry| behind(&registry.spec)).cloned();
        if let Some(registry) = registry {
            let from = registry.spec.login_key()?;
            let login = self.registry_login(raft, &registry.spec).ok()??;
            let value = self.seal_login(raft, active, &registry.spec.host, &login).ok()?;
            let at = LoginAt::Registry(registry.spec.host);
            return Some(Command::ResealLogin { at, set: registry.set, from, value });
        }
        let behind = |method: &&LoginMethod| method.key().is_some_and(|with| with != active);
        if let Some(method) = store.login_methods().iter().find(behind).cloned() {
            let password = self.account_password(raft, &method).ok()??;
            let value = self.seal_account(raft, active, &method.spec, &password).ok()?;
            let (set, from) = (method.set, method.key());
            return Some(Command::ResealLogin { at: LoginAt::Directory(method.spec.name), set, from, value });
        }
        self.reseal_authority(store, active)
    }

    fn reseal_authority(&mut self, store: &Store, active: KeyId) -> Option<Command> {
        let cluster = store.cluster()?;
        let from = cluster.authority.sealed.as_ref().map(|sealed| sealed.key);
        if from == Some(active) {
            return None;
        }
        let (id, certificate) = (cluster.id, cluster.authority.certificate.clone());
        let key = authority_key(cluster, self.keys.ring()).ok()?;
        let nonce = self.keys.nonce();
        let value =
            self.keys.ring().seal(active, nonce, &authority_place(id, &certificate), key.reveal()).ok()?;
        Some(Command::ResealAuthority { from, value })
    }
}

fn login_place<'a>(raft: &Raft, host: &'a str, kind: &'a LoginKind) -> Place<'a> {
    Place { cluster: raft.config().cluster, of: Of::Login { host, kind } }
}

fn account_place<'a>(raft: &Raft, spec: &'a LoginMethodSpec) -> Place<'a> {
    let (url, name) = spec.account().unwrap_or_default();
    Place { cluster: raft.config().cluster, of: Of::Account { method: &spec.name, url, name } }
}
