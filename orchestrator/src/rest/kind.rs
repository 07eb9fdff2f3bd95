//! The kinds of objects: the one table of their words and paths, and how each is listed and found.

use ::http::HeaderMap;
use model::{
    cluster::ObjectKind,
    id::Generation,
    message,
    request::{ApiError, ErrorCode, NodeView, Request as Question, Response, TaskFilter},
    service::item::ItemKind,
};
use serde_json::{Value, json};

use super::{Expected, check, expected, invalid, unexpected};
use crate::http::{Caller, Refusal};

/// What a kind is to the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Is {
    /// What is declared, listed and deleted like all others of its sort.
    Object(ObjectKind),
    Service,
    Cron,
    Network,
    Item(ItemKind),
    Node,
    User,
    Task,
    Manager,
}

/// A kind of object as a path.
#[derive(Debug, Clone, Copy)]
pub struct Kind {
    pub is: Is,
    /// One of them, as `kind` in a declaration.
    pub word: &'static str,
    pub path: &'static str,
    /// What people who know Docker or Kubernetes call it.
    short: &'static [&'static str],
    /// Where an item of the list has the object itself, and this its name.
    pub object: &'static str,
    name: &'static str,
}

/// In an order in which they can be declared: what is named by others comes before them.
const KINDS: &[Kind] = &[
    object(ObjectKind::Policy, &["pol"], "", "/spec/name"),
    object(ObjectKind::Registry, &["reg"], "", "/host"),
    object(ObjectKind::Issuer, &[], "", "/name"),
    kind(Is::User, "user", "users", &[], "", "/spec/name"),
    kind(Is::Network, "network", "networks", &["net"], "/network", "/spec/name"),
    kind(Is::Item(ItemKind::Secret), "secret", "secrets", &[], "", "/spec/name"),
    kind(Is::Item(ItemKind::Config), "config", "configs", &["cm", "configmap"], "", "/spec/name"),
    object(ObjectKind::Volume, &["vol", "pv"], "", "/spec/name"),
    object(ObjectKind::Share, &[], "", "/spec/name"),
    object(ObjectKind::Alert, &[], "/alert", "/spec/name"),
    object(ObjectKind::AcmeAuthority, &["acme"], "/authority", "/spec/name"),
    kind(Is::Node, "node", "nodes", &["no"], "/node", "/facts/hostname"),
    object(ObjectKind::Freeze, &[], "/freeze", "/spec/name"),
    kind(Is::Service, "service", "services", &["svc", "deploy", "deployment"], "/service", "/spec/name"),
    kind(Is::Cron, "cron", "crons", &["cj", "cronjob"], "", "/spec/name"),
    object(ObjectKind::DeployBinding, &[], "", "/spec/name"),
    kind(Is::Task, "task", "tasks", &["po", "pod"], "/task", "/id"),
    kind(Is::Manager, "manager", "managers", &[], "/member", "/id"),
];

const fn kind(
    is: Is,
    word: &'static str,
    path: &'static str,
    short: &'static [&'static str],
    object: &'static str,
    name: &'static str,
) -> Kind {
    Kind { is, word, path, short, object, name }
}

const fn object(
    of: ObjectKind,
    short: &'static [&'static str],
    object: &'static str,
    name: &'static str,
) -> Kind {
    kind(Is::Object(of), of.word(), of.path(), short, object, name)
}

/// All kinds. An object needs no row above if it names no other and is shown as it was declared.
fn kinds() -> impl Iterator<Item = Kind> {
    let plain = ObjectKind::PLAIN.iter().filter(|of| KINDS.iter().all(|kind| kind.is != Is::Object(**of)));
    KINDS.iter().copied().chain(plain.map(|of| object(*of, &[], "", "/spec/name")))
}

impl Kind {
    /// The kind of a path.
    ///
    /// # Errors
    /// There is none; with those that there are.
    pub fn of(path: &str) -> Result<Self, Refusal> {
        kinds().find(|kind| kind.path == path).ok_or_else(|| {
            let paths = kinds().map(|kind| kind.path).collect::<Vec<_>>().join(", ");
            let message = message!(KindUnknown { path, paths });
            ApiError::new(ErrorCode::NotFound, message).into()
        })
    }

    /// All of them, for programs that ask what there is.
    pub fn all() -> Value {
        let shown = |kind: Kind| json!({ "kind": kind.word, "path": kind.path, "short": kind.short, "declared": kind.is_declared() });
        let paths: Vec<String> = kinds().map(|kind| format!("/v1/{}", kind.path)).collect();
        json!({ "paths": paths, "kinds": kinds().map(shown).collect::<Vec<_>>() })
    }

    /// Whether somebody declares them; others come and end by themselves.
    pub fn is_declared(&self) -> bool {
        !matches!(self.is, Is::Task | Is::Manager)
    }

    /// What lists them.
    pub fn list(&self) -> Question {
        match self.is {
            Is::Object(kind) => Question::List(kind),
            Is::Service => Question::ListServices,
            Is::Cron => Question::List(ObjectKind::Cron),
            Is::Network => Question::List(ObjectKind::Network),
            Is::Item(kind) => Question::List(ObjectKind::Item(kind)),
            Is::Node => Question::ListNodes,
            Is::User => Question::List(ObjectKind::User),
            Is::Task => Question::ListTasks(TaskFilter::default()),
            Is::Manager => Question::ListMembers,
        }
    }

    /// What ends one; `None`: it ends otherwise.
    pub fn delete(&self, name: String) -> Option<Question> {
        match self.is {
            Is::Object(kind) => Some(Question::Delete { kind, name }),
            Is::Service => Some(Question::RemoveService(name)),
            Is::Cron => Some(Question::delete(ObjectKind::Cron, name)),
            Is::Network => Some(Question::delete(ObjectKind::Network, name)),
            Is::Item(kind) => Some(Question::Delete { kind: ObjectKind::Item(kind), name }),
            Is::Node => Some(Question::RemoveNode { node: name, force: false }),
            Is::User => Some(Question::delete(ObjectKind::User, name)),
            Is::Task | Is::Manager => None,
        }
    }

    /// What is listed, as it is known here.
    pub fn object<'a>(&self, item: &'a Value) -> &'a Value {
        item.pointer(self.object).unwrap_or(&Value::Null)
    }

    pub fn name(&self, item: &Value) -> String {
        match self.object(item).pointer(self.name) {
            Some(Value::String(name)) => name.clone(),
            Some(other) => other.to_string(),
            None => String::new(),
        }
    }

    /// Where an item stands in its list. Nodes may share a name.
    fn place(&self, item: &Value) -> String {
        let name = self.name(item);
        if self.is != Is::Node {
            return name;
        }
        match &self.object(item)["id"] {
            Value::String(id) => format!("{name},{id}"),
            id => format!("{name},{id}"),
        }
    }

    /// Leaves one page of sorted items, and says after which place the next one begins.
    pub fn page(&self, items: &mut Vec<Value>, after: Option<&str>, limit: usize) -> Option<String> {
        if let Some(after) = after {
            items.retain(|item| self.place(item).as_str() > after);
        }
        let has_more = items.len() > limit;
        items.truncate(limit);
        items.last().filter(|_| has_more).map(|last| self.place(last))
    }

    /// Every item of the answer to [`Kind::list`], by name.
    pub fn items(&self, answer: Response) -> Result<Vec<Value>, Refusal> {
        // An answer is its kind with the list.
        let Ok(Value::Object(tree)) = serde_json::to_value(&answer) else { return Err(unexpected().into()) };
        let Some(Value::Array(mut items)) = tree.into_iter().next().map(|(_, items)| items) else {
            return Err(unexpected().into());
        };
        for (position, item) in items.iter_mut().enumerate() {
            item["conditions"] = json!(answer.conditions(position));
            // Their declarations say their kind as well.
            if matches!(answer, Response::Declared(_)) {
                item["spec"] = item["spec"][self.word].take();
            }
        }
        items.sort_by_cached_key(|item| self.place(item));
        Ok(items)
    }

    /// `fresh`: with what was changed through other managers until now.
    pub async fn find(&self, caller: &Caller, name: &str, fresh: bool) -> Result<Option<Value>, Refusal> {
        let question = match self.is {
            // Who follows a task wants to see how it has ended.
            Is::Task => Question::ListTasks(TaskFilter { all: true, ..TaskFilter::default() }),
            _ => self.list(),
        };
        let mut answer = if fresh { caller.ask(question).await? } else { caller.look(question).await? };
        match &mut answer {
            // `apply` asks for each of hundreds, so the others are not turned into JSON each time.
            Response::Services(rows) => rows.retain(|row| row.service.spec.name == name),
            Response::Tasks(rows) => rows.retain(|row| row.task.id.to_string() == name),
            // Of a machine that has joined anew, the newer node counts; the other has only its id.
            Response::Nodes(views) => {
                let has_id = |view: &NodeView| view.node.id.to_string() == name;
                let named = views.drain(..).filter(|view| has_id(view) || view.node.facts.hostname == name);
                let found = named.max_by_key(|view| (has_id(view), view.node.joined, view.node.id));
                views.extend(found);
                return Ok(self.items(answer)?.pop());
            }
            _ => {}
        }
        Ok(self.items(answer)?.into_iter().find(|item| self.name(item) == name))
    }

    /// Refuses a change of something that is not as the caller saw it.
    pub fn check(&self, headers: &HeaderMap, name: &str, before: Option<&Value>) -> Result<(), Refusal> {
        let Some(expected) = expected(headers)? else { return Ok(()) };
        let generation = before.map(|item| self.generation(item));
        if generation == Some(None) && matches!(expected, Expected::This(_)) {
            return Err(invalid(format!("{} keep no generation: send no If-Match", self.path)));
        }
        check(headers, name, generation.map(|known| Generation(known.unwrap_or(1))))
    }

    pub fn generation(&self, item: &Value) -> Option<u64> {
        self.object(item)["generation"].as_u64()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::description::tests::methods, *};

    /// A call that is missing there is added in `crates/declaration/tests/openapi/paths.rs`.
    #[test]
    fn every_call_of_every_kind_is_described() {
        for kind in kinds() {
            let can_delete = kind.delete(String::new()).is_some();
            let calls = [("get", true), ("put", kind.is_declared()), ("delete", can_delete)];
            let calls = calls.into_iter().filter(|(_, is_there)| *is_there).map(|(call, _)| call.to_owned());
            let path = format!("/v1/{}/{{name}}", kind.path);
            assert_eq!(methods(&path), calls.collect(), "{path}");
            assert!(methods(&format!("/v1/{}", kind.path)).contains("get"));
        }
    }

    #[test]
    fn misspelt_field_is_refused_also_when_it_is_empty() {
        let wrong = |path: &str, tree: Value| -> Vec<String> {
            let kind = kinds().find(|kind| kind.path == path).unwrap();
            kind.read("a", tree).err().into_iter().flatten().map(|problem| problem.path).collect()
        };
        assert_eq!(wrong("users", json!({ "disable": false })), ["disable"]);
        assert_eq!(wrong("policies", json!({ "quota": { "replica": 5 } })), ["quota.replica"]);
        assert!(wrong("policies", json!({ "quota": { "replicas": 0 } })).is_empty());
    }

    #[test]
    fn a_page_may_end_between_two_nodes_of_one_name() {
        let kind = kinds().find(|kind| kind.is == Is::Node).unwrap();
        let all = [("a", "1"), ("a", "2"), ("a-b", "0")]
            .map(|(name, id)| json!({ "node": { "id": id, "facts": { "hostname": name } } }));
        let mut next: Option<String> = None;
        for node in &all {
            let mut items = all.to_vec();
            next = kind.page(&mut items, next.as_deref(), 1);
            assert_eq!(items, std::slice::from_ref(node));
        }
        assert_eq!(next, None);
    }

    #[test]
    fn no_two_kinds_share_a_word() {
        let mut words: Vec<&str> = kinds()
            .flat_map(|kind| [kind.word, kind.path].into_iter().chain(kind.short.iter().copied()))
            .collect();
        let all = words.len();
        words.sort_unstable();
        words.dedup();
        assert_eq!(words.len(), all);
    }
}
