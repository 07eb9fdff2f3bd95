//! How the objects of each kind are listed, found and deleted.

use ::http::HeaderMap;
use std::ops::Deref;

use declaration::kinds::Is;
use model::{
    id::Generation,
    message,
    request::{ApiError, ErrorCode, NodeView, Request as Question, Response, TaskFilter, TaskRow},
    service::Slot,
};
use serde_json::{Value, json};

use super::{Expected, check, expected, invalid, missing, unexpected};
use crate::http::{Caller, Refusal};

/// A row of the table of kinds, with what the managers do for it.
#[derive(Debug, Clone, Copy)]
pub struct Kind(declaration::kinds::Kind);

impl Deref for Kind {
    type Target = declaration::kinds::Kind;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

fn kinds() -> impl Iterator<Item = Kind> {
    declaration::kinds::all().map(Kind)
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

    /// What lists them.
    pub fn list(&self) -> Question {
        match self.is {
            Is::Object(kind) => Question::List(kind),
            Is::Service => Question::ListServices,
            Is::Node => Question::ListNodes,
            Is::Task => Question::ListTasks(TaskFilter::default()),
            Is::Manager => Question::ListMembers,
            Is::JoinToken => Question::ListTokens,
            Is::Joiner => Question::ListJoiners,
        }
    }

    /// The request that deletes an object. `force`: a node although it is up.
    ///
    /// # Errors
    /// No object of this kind can have the name.
    pub fn delete(&self, name: &str, force: bool) -> Result<Question, Refusal> {
        let question = match self.is {
            Is::Object(kind) => Some(Question::delete(kind, name)),
            Is::Service => Some(Question::RemoveService(name.to_owned())),
            Is::Node => Some(Question::RemoveNode { node: name.to_owned(), force }),
            Is::Manager => name.parse().ok().map(Question::RemoveMember),
            Is::JoinToken => name.parse().ok().map(Question::RevokeToken),
            Is::Task | Is::Joiner => None,
        };
        question.ok_or_else(|| missing(self.path, name))
    }

    /// What is listed, as it is known here.
    pub fn object<'a>(&self, item: &'a Value) -> &'a Value {
        item.pointer(self.object_at).unwrap_or(&Value::Null)
    }

    pub fn name(&self, item: &Value) -> String {
        match self.object(item).pointer(self.name_at) {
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

    /// The item that has a name.
    pub async fn find(&self, caller: &Caller, name: &str) -> Result<Option<Value>, Refusal> {
        let question = match self.is {
            // Who follows a task wants to see how it has ended.
            Is::Task => Question::ListTasks(TaskFilter { all: true, ..TaskFilter::default() }),
            _ => self.list(),
        };
        let mut answer = caller.read_state(question).await?;
        match &mut answer {
            // `apply` asks for each of hundreds, so the others are not turned into JSON each time.
            Response::Services(rows) => rows.retain(|row| row.service.spec.name == name),
            // `web.1` means the slot's newest task that is wanted.
            Response::Tasks(rows) => {
                let is_named = |row: &TaskRow| {
                    let slot = if let Slot::Node(_) = row.task.slot {
                        row.node.clone()
                    } else {
                        row.task.slot.to_string()
                    };
                    row.task.id.to_string() == name
                        || (row.task.is_active() && format!("{}.{slot}", row.service) == name)
                };
                let found = rows.drain(..).filter(is_named).max_by_key(|row| row.task.created);
                rows.extend(found);
                return Ok(self.items(answer)?.pop());
            }
            Response::Members(all) => {
                all.retain(|it| it.member.id.to_string() == name || it.member.name == name);
                return Ok(self.items(answer)?.pop());
            }
            // Of a machine that has joined again, the newer node counts; the other has only its id.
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
    use super::*;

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
}
