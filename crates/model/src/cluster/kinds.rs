//! The kinds of objects that are declared as a whole, listed and deleted by name.

use std::{fmt, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    declared::{Declaration, Unit},
    sealed::Clear,
};
use crate::{
    access::{
        Scope, UserSpec,
        deployer::{DeployTokenSpec, TokenDigest},
    },
    login::{LoginMethodSpec, Password},
    problems::Problems,
    service::{
        cron::CronSpec,
        item::{ItemKind, ItemSpec},
    },
    traffic::network::NetworkSpec,
};

/// The kinds whose declarations the log keeps as they are. It calls a macro with a row for each: its
/// name, its declaration (in a `Box` if that is large), the word for one of them and that for several.
#[macro_export]
macro_rules! with_object_kinds {
    ($then:ident) => {
        $then! {
            Freeze: node::freeze::FreezeSpec, "freeze", "freezes";
            Policy: policy::PolicySpec in Box, "policy", "policies";
            Issuer: access::issuer::IssuerSpec in Box, "issuer", "issuers";
            DeployBinding: access::binding::BindingSpec in Box, "deploy-binding", "deploy-bindings";
            Registry: registry::RegistrySpec in Box, "registry", "registries";
            Volume: volume::VolumeSpec in Box, "volume", "volumes";
            Share: access::share::ShareSpec, "share", "shares";
            Alert: cluster::alert::AlertSpec in Box, "alert", "alerts";
            AcmeAuthority: traffic::acme::AcmeSpec in Box, "acme-authority", "acme-authorities";
            Silence: cluster::silence::SilenceSpec, "silence", "silences";
        }
    };
}

/// A declaration's type, in a `Box` or not.
macro_rules! held {
    ($spec:ty) => { $spec };
    ($spec:ty, $holder:ident) => { $holder<$spec> };
}

macro_rules! define_kinds {
    ($($kind:ident: $($spec:ident)::+ $(in $holder:ident)?, $one:literal, $many:literal;)*) => {
        /// The kinds of objects that go through `Put`, `Delete` and `List`. Services, nodes and
        /// managers have a life cycle, and requests of their own.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        #[expect(missing_docs, reason = "each has a file of its name")]
        pub enum ObjectKind {
            $($kind,)*
            Cron,
            Network,
            User,
            LoginMethod,
            DeployToken,
            Item(ItemKind),
        }

        /// A declaration of any of these kinds. For those after the [plain](ObjectKind::PLAIN) ones the
        /// leader makes a command of its own, with an id, an address, a time or a sealed value.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        #[expect(missing_docs, reason = "as of ObjectKind")]
        pub enum Object {
            $($kind(held!(crate::$($spec)::+ $(, $holder)?)),)*
            Cron(Arc<CronSpec>),
            /// Never replaces a network.
            Network(NetworkSpec),
            /// Never replaces a user: `UpdateUser` changes one.
            User(UserSpec),
            /// `password`: of the [account](LoginMethodSpec::account) that searches the directory.
            LoginMethod { spec: Box<LoginMethodSpec>, password: Option<Password> },
            /// Never replaces a token. The secret stays with the caller, who sends its `digest`.
            DeployToken { spec: Box<DeployTokenSpec>, ttl: Duration, digest: TokenDigest },
            /// Never replaces a secret or config: `UpdateItem` adds a version.
            Item { spec: ItemSpec, value: Clear },
        }

        impl ObjectKind {
            /// The kinds whose declarations the log keeps as they are.
            pub const PLAIN: &[Self] = &[$(Self::$kind,)*];

            const fn words(self) -> (&'static str, &'static str) {
                match self {
                    $(Self::$kind => ($one, $many),)*
                    Self::Cron => ("cron", "crons"),
                    Self::Network => ("network", "networks"),
                    Self::User => ("user", "users"),
                    Self::LoginMethod => ("login-method", "login-methods"),
                    Self::DeployToken => ("deploy-token", "deploy-tokens"),
                    Self::Item(ItemKind::Secret) => ("secret", "secrets"),
                    Self::Item(ItemKind::Config) => ("config", "configs"),
                }
            }

            /// A declaration of a plain kind with all defaults.
            pub fn empty(self) -> Option<Object> {
                match self {
                    $(Self::$kind => Some(Object::$kind(Default::default())),)*
                    _ => None,
                }
            }
        }

        impl Object {
/// The team that manages a deploy token, deploy binding or alert.
pub fn team(&self) -> Option<&Scope> {
    match self {
        Self::DeployToken { spec, .. } => spec.team.as_ref(),
        Self::DeployBinding(spec) => spec.team.as_ref(),
        Self::Alert(spec) => spec.team.as_ref(),
        _ => None,
    }
}

/// The field of [`team`](Self::team); `None` for other kinds.
pub fn team_mut(&mut self) -> Option<&mut Option<Scope>> {
    match self {
        Self::DeployToken { spec, .. } => Some(&mut spec.team),
        Self::DeployBinding(spec) => Some(&mut spec.team),
        Self::Alert(spec) => Some(&mut spec.team),
        _ => None,
    }
}

            /// The declaration of a plain kind.
            fn declaration(&self) -> Option<&dyn Declaration> {
                match self {
                    $(Self::$kind(spec) => Some(spec as &crate::$($spec)::+),)*
                    _ => None,
                }
            }

            fn kind_and_name(&self) -> (ObjectKind, &str) {
                match self {
                    $(Self::$kind(spec) => (ObjectKind::$kind, spec.name()),)*
                    Self::Cron(spec) => (ObjectKind::Cron, &spec.name),
                    Self::Network(spec) => (ObjectKind::Network, &spec.name),
                    Self::User(spec) => (ObjectKind::User, &spec.name),
                    Self::LoginMethod { spec, .. } => (ObjectKind::LoginMethod, &spec.name),
                    Self::DeployToken { spec, .. } => (ObjectKind::DeployToken, &spec.name),
                    Self::Item { spec, .. } => (ObjectKind::Item(spec.kind), &spec.name),
                }
            }
        }

        $(impl OfKind for crate::$($spec)::+ {
            const KIND: ObjectKind = ObjectKind::$kind;

            fn to_object(&self) -> Object {
                Object::$kind(self.clone().into())
            }

            fn of(object: &Object) -> Option<&Self> {
                if let Object::$kind(spec) = object { Some(spec) } else { None }
            }
        })*
    };
}

with_object_kinds!(define_kinds);

/// The declaration of one kind of object.
pub trait OfKind {
    /// Of which.
    const KIND: ObjectKind;
    /// A copy, as one of any kind.
    fn to_object(&self) -> Object;
    /// `None`: it is of another kind.
    fn of(object: &Object) -> Option<&Self>;
}

impl ObjectKind {
    /// As the audit calls it, such as `deploy-binding`.
    pub const fn word(self) -> &'static str {
        self.words().0
    }

    /// Where they are in the HTTP API, such as `deploy-bindings`.
    pub const fn path(self) -> &'static str {
        self.words().1
    }

    /// Several of them in a sentence, such as `deploy bindings`.
    pub fn plural(self) -> String {
        self.path().replace('-', " ")
    }

    /// The fields of its declarations that people write with a unit, by their paths.
    pub fn units(self) -> &'static [(&'static str, Unit)] {
        self.empty().as_ref().and_then(Object::declaration).map_or(&[], Declaration::units)
    }
}

/// In a sentence, such as `deploy binding`.
impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.word().replace('-', " "))
    }
}

impl Object {
    /// Which kind it is of.
    pub fn kind(&self) -> ObjectKind {
        self.kind_and_name().0
    }

    /// Its name, unique among its kind.
    pub fn name(&self) -> &str {
        self.kind_and_name().1
    }

    /// What the audit calls declaring it.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Cron(_) | Self::LoginMethod { .. } => "set",
            _ => self.declaration().map_or("create", Declaration::verb),
        }
    }

    pub(crate) fn has_generation(&self) -> bool {
        self.declaration().is_some_and(Declaration::has_generation)
    }

    /// Adds the problems of a plain kind's declaration.
    pub(crate) fn check(&self, problems: &mut Problems) {
        self.declaration().into_iter().for_each(|declaration| declaration.check(problems));
    }
}
