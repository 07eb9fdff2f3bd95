//! The kinds of objects in the HTTP API. The managers' routes and `proto/openapi.json` both come from
//! this table.

use model::{cluster::ObjectKind, service::item::ItemKind};

/// What a kind is to the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the table has the word of each")]
pub enum Is {
    /// It goes through `Put`, `Delete` and `List`.
    Object(ObjectKind),
    Service,
    Node,
    Task,
    Manager,
    JoinToken,
    Joiner,
}

/// A kind of object as a path.
#[derive(Debug, Clone, Copy)]
pub struct Kind {
    /// Which kind.
    pub is: Is,
    /// One of them, as `kind` in a declaration.
    pub word: &'static str,
    /// The path below `/v1`.
    pub path: &'static str,
    /// What people who know Docker or Kubernetes call it.
    pub short: &'static [&'static str],
    /// A JSON pointer from an item of the list to the object itself.
    pub object_at: &'static str,
    /// A JSON pointer from the object to its name.
    pub name_at: &'static str,
}

/// In an order in which they can be declared: what is named by others comes before them.
const KINDS: &[Kind] = &[
    object(ObjectKind::Policy, &["pol"], "", "/spec/name"),
    object(ObjectKind::Registry, &["reg"], "", "/host"),
    object(ObjectKind::Issuer, &[], "", "/name"),
    object(ObjectKind::User, &[], "", "/spec/name"),
    object(ObjectKind::Network, &["net"], "/network", "/spec/name"),
    object(ObjectKind::Item(ItemKind::Secret), &[], "", "/spec/name"),
    object(ObjectKind::Item(ItemKind::Config), &["cm", "configmap"], "", "/spec/name"),
    object(ObjectKind::Volume, &["vol", "pv"], "", "/spec/name"),
    object(ObjectKind::Share, &[], "", "/spec/name"),
    object(ObjectKind::Alert, &[], "/alert", "/spec/name"),
    object(ObjectKind::AcmeAuthority, &["acme"], "/authority", "/spec/name"),
    kind(Is::Node, "node", "nodes", &["no"], "/node", "/facts/hostname"),
    object(ObjectKind::Freeze, &[], "/freeze", "/spec/name"),
    kind(Is::Service, "service", "services", &["svc", "deploy", "deployment"], "/service", "/spec/name"),
    object(ObjectKind::Cron, &["cj", "cronjob"], "", "/spec/name"),
    object(ObjectKind::DeployBinding, &[], "", "/spec/name"),
    kind(Is::Task, "task", "tasks", &["po", "pod"], "/task", "/id"),
    kind(Is::Manager, "manager", "managers", &[], "/member", "/id"),
    kind(Is::Joiner, "joiner", "joiners", &[], "", "/name"),
    kind(Is::JoinToken, "token", "tokens", &[], "", "/id"),
    object(ObjectKind::DeployToken, &[], "", "/spec/name"),
    object(ObjectKind::LoginMethod, &[], "", "/spec/name"),
];

const fn kind(
    is: Is,
    word: &'static str,
    path: &'static str,
    short: &'static [&'static str],
    object_at: &'static str,
    name_at: &'static str,
) -> Kind {
    Kind { is, word, path, short, object_at, name_at }
}

const fn object(
    of: ObjectKind,
    short: &'static [&'static str],
    object_at: &'static str,
    name_at: &'static str,
) -> Kind {
    kind(Is::Object(of), of.word(), of.path(), short, object_at, name_at)
}

/// All kinds. An object needs no row above if it names no other and is shown as it was declared.
pub fn all() -> impl Iterator<Item = Kind> {
    let plain = ObjectKind::PLAIN.iter().filter(|of| KINDS.iter().all(|kind| kind.is != Is::Object(**of)));
    KINDS.iter().copied().chain(plain.map(|of| object(*of, &[], "", "/spec/name")))
}

impl Kind {
    /// Whether `POST` to the list creates one. Such kinds have a credential that cannot be read back,
    /// so they cannot be exported and applied.
    pub fn is_posted(&self) -> bool {
        matches!(self.is, Is::JoinToken | Is::Object(ObjectKind::DeployToken | ObjectKind::LoginMethod))
    }

    /// Whether `PUT` takes a declaration.
    pub fn is_declared(&self) -> bool {
        !self.is_posted() && !matches!(self.is, Is::Task | Is::Manager | Is::Joiner)
    }

    /// Whether `DELETE` takes `dry-run`.
    pub fn has_dry_run(&self) -> bool {
        matches!(self.is, Is::Object(_) | Is::Service | Is::Node)
    }

    /// Whether `DELETE` removes one.
    pub fn can_be_deleted(&self) -> bool {
        !matches!(self.is, Is::Task | Is::Joiner)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_two_kinds_share_a_word() {
        let mut words: Vec<&str> = super::all()
            .flat_map(|kind| [kind.word, kind.path].into_iter().chain(kind.short.iter().copied()))
            .collect();
        let all = words.len();
        words.sort_unstable();
        words.dedup();
        assert_eq!(words.len(), all);
    }
}
