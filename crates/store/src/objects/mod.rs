//! What managers know of each [kind of object](ObjectKind), one file each: who may change it, what its
//! declaration and its end do to the state, and how it is shown. Its declaration, with the rules for it,
//! lies in `model`.

mod acme;
mod alert;
mod deploy_binding;
mod freeze;
mod issuer;
mod policy;
mod registry;
mod share;
mod silence;
mod volume;

use std::{borrow::Cow, collections::BTreeMap};

use model::{
    access::{Verb, share::Resource},
    audit::Digest,
    cluster::{
        Cluster, Object, ObjectKind, OfKind,
        declared::{Declaration, Declared},
        table::{Row, Table},
    },
    command::{Answer, Rejection},
    id::Generation,
    message,
    request::Response,
    time::ClusterTime,
};
use serde::Serialize;

use crate::{
    Store, apply::expect_generation, audit::digest, requests::Outcome, resolve::missing, write::Writer,
};

/// Who may change an object. Everybody who is known may list them.
#[derive(Debug, Clone)]
pub enum Access {
    /// Admins.
    Admin(Verb),
    /// Operators, and whoever has one of the labels in each of these selections of nodes.
    Nodes(Vec<BTreeMap<String, String>>),
    /// Operators, and the team that has this.
    Owner(Option<Resource>),
}

/// A declaration as the cluster keeps it.
pub(crate) trait Kept<S>: Row {
    fn new(spec: &S, writer: &Writer<'_>) -> Self;
    fn spec(&self) -> &S;
    /// Index of its last change, of kinds that keep it.
    fn generation(&self) -> Generation;
}

impl<S: Declaration + Clone> Kept<S> for Declared<S> {
    fn new(spec: &S, writer: &Writer<'_>) -> Self {
        let generation = if spec.has_generation() { writer.generation } else { Generation(0) };
        Self { spec: spec.clone(), generation, by: writer.actor.clone(), set: writer.at }
    }

    fn spec(&self) -> &S {
        &self.spec
    }

    fn generation(&self) -> Generation {
        self.generation
    }
}

/// A kind of object that lies in the cluster's record, by its declaration.
pub(crate) trait Rules: Declaration + OfKind + Clone + PartialEq + Serialize {
    /// So many there may be.
    const MOST: usize;
    type Kept: Kept<Self>;

    /// All that there are, by name.
    fn all(store: &Store) -> &[Self::Kept];
    /// Their table.
    fn table(cluster: &mut Cluster) -> &mut Table<Self::Kept>;
    /// Whom it takes to declare it, or to forget it, in place of what there is.
    fn access(old: Option<&Self::Kept>, new: Option<&Self>) -> Access;
    /// All that there are, as people see them.
    fn view(store: &Store) -> Response;

    /// Whether it means nothing any more and is forgotten with the next change.
    fn is_over(_: &Self::Kept, _: ClusterTime) -> bool {
        false
    }

    /// What else changes in the cluster when it is declared or forgotten, or what is against that.
    fn settle(_: Option<&Self::Kept>, _: Option<&Self>, _: &mut Cluster) -> Result<(), Rejection> {
        Ok(())
    }

    /// The declaration, with what only the managers know of the object.
    fn with_known(&self, _: Option<&Self::Kept>) -> Cow<'_, Self> {
        Cow::Borrowed(self)
    }

    /// What the audit keeps of it.
    fn digest(kept: &Self::Kept) -> Option<Digest> {
        digest(kept.spec())
    }

    fn named<'a>(name: &str, store: &'a Store) -> Option<&'a Self::Kept> {
        let all = Self::all(store);
        all.binary_search_by(|kept| kept.name().cmp(name)).ok().map(|position| &all[position])
    }

    fn put(&self, expected: Option<Generation>, writer: &mut Writer<'_>) -> Outcome {
        let mut cluster = writer.next_cluster()?;
        let old = Self::named(self.name(), writer.store);
        Self::settle(old, Some(self), &mut cluster)?;
        let spec = self.with_known(old);
        if old.is_some_and(|old| old.spec() == &*spec) {
            // A retry, or the same again.
            return Ok(Answer::Done);
        }
        if let Some(expected) = expected {
            let actual = old.map(Kept::generation).unwrap_or_default();
            expect_generation(&Self::KIND.to_string(), self.name(), expected, actual)?;
        }
        let new = Self::Kept::new(&spec, writer);
        let at = writer.at;
        let new = (!Self::is_over(&new, at)).then_some(new);
        let stays = |kept: &Self::Kept| kept.spec().name() != self.name() && !Self::is_over(kept, at);
        let others = Self::table(&mut cluster).iter().filter(|&kept| stays(kept)).count();
        if others + usize::from(new.is_some()) > Self::MOST {
            let (most, kinds) = (Self::MOST, Self::KIND.plural());
            let message = message!(TooManyObjects { max: most, kinds });
            return Err(Rejection::Conflict(message));
        }
        writer.put_cluster_with(cluster, |cluster| {
            let table = Self::table(cluster);
            table.retain(stays);
            new.into_iter().for_each(|new| table.insert(new));
        });
        Ok(Answer::Done)
    }

    fn delete(name: &str, writer: &mut Writer<'_>) -> Outcome {
        let mut cluster = writer.next_cluster()?;
        let old = Self::named(name, writer.store).ok_or_else(|| missing(&Self::KIND.to_string(), name))?;
        Self::settle(Some(old), None, &mut cluster)?;
        writer.put_cluster_with(cluster, |cluster| {
            Self::table(cluster).remove(name);
        });
        Ok(Answer::Done)
    }
}

/// The [view](Rules::view) of a kind of which nothing is shown but what was declared.
fn as_declared<T: OfKind>(all: &[Declared<T>]) -> Response {
    Response::Declared(all.iter().map(|kept| kept.with(kept.spec.to_object())).collect())
}

/// The [`Rules`] of a kind, for whoever has only its name or an [`Object`].
struct AnyRules {
    may_put: fn(&Object, &Store) -> Access,
    put: fn(&Object, Option<Generation>, &mut Writer<'_>) -> Outcome,
    may_delete: fn(&str, &Store) -> Access,
    delete: fn(&str, &mut Writer<'_>) -> Outcome,
    digest: fn(&str, &Store) -> Option<Digest>,
    view: fn(&Store) -> Response,
}

impl AnyRules {
    fn of<T: Rules>() -> Self {
        Self {
            may_put: |object, store| T::access(T::named(object.name(), store), T::of(object)),
            put: |object, expected, writer| T::of(object).expect("found by its kind").put(expected, writer),
            may_delete: |name, store| T::access(T::named(name, store), None),
            delete: T::delete,
            digest: |name, store| T::digest(T::named(name, store)?),
            view: T::view,
        }
    }
}

macro_rules! find_rules {
    ($($kind:ident: $($spec:ident)::+ $(in $holder:ident)?, $one:literal, $many:literal;)*) => {
        /// `None`: the kind is not plain, and has commands of its own.
        fn rules(kind: ObjectKind) -> Option<AnyRules> {
            match kind {
                $(ObjectKind::$kind => Some(AnyRules::of::<model::$($spec)::+>()),)*
                _ => None,
            }
        }
    };
}

model::with_object_kinds!(find_rules);

fn plain(kind: ObjectKind) -> Result<AnyRules, Rejection> {
    rules(kind).ok_or_else(|| {
        Rejection::Invalid(message!(InvalidValue { detail: format!("a {kind} has commands of its own") }))
    })
}

impl Store {
    /// Whom it takes to declare an object.
    pub fn may_put(&self, object: &Object) -> Access {
        rules(object.kind()).map_or(Access::Admin(Verb::Settings), |rules| (rules.may_put)(object, self))
    }

    /// Whom it takes to forget the object of a name, which may not be there.
    pub fn may_delete(&self, kind: ObjectKind, name: &str) -> Access {
        rules(kind).map_or(Access::Admin(Verb::Settings), |rules| (rules.may_delete)(name, self))
    }

    /// All objects of a [plain](ObjectKind::PLAIN) kind, as people see them.
    pub fn list(&self, kind: ObjectKind) -> Response {
        rules(kind).map_or(Response::Declared(Vec::new()), |rules| (rules.view)(self))
    }

    /// What the audit keeps of an object; `None`: there is none.
    pub fn digest_of(&self, kind: ObjectKind, name: &str) -> Option<Digest> {
        (rules(kind)?.digest)(name, self)
    }
}

impl Writer<'_> {
    pub(crate) fn put(&mut self, object: &Object, expected: Option<Generation>) -> Outcome {
        (plain(object.kind())?.put)(object, expected, self)
    }

    pub(crate) fn delete(&mut self, kind: ObjectKind, name: &str) -> Outcome {
        (plain(kind)?.delete)(name, self)
    }
}
