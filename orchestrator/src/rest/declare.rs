//! What a declaration says in the words of people, and what it asks of the managers.
//!
//! A declaration comes as a tree. [`Kind::read`] makes of it the whole declaration as the model has it, also a tree, with the defaults of
//! all that it does not say; [`Kind::present`] makes the same of what is there. So the two can be compared, and [`Kind::shown`] writes either
//! for people. Services have more to say, and a file of their own.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use declaration::{
    Problems,
    kinds::Is,
    typed::{Cause, Mismatch, whole},
};
use model::{
    access::{DEFAULT_LIFE, UserChange, UserRole, UserSpec},
    cluster::{Object, ObjectKind, declared::Unit, sealed::Clear},
    message,
    node::{NodeSpec, counted::Counts},
    registry::{Login, LoginKind, RegistrySpec},
    request::{ApiError, ErrorCode, ItemView, NodeChange, Request as Question},
    service::{
        ServiceSpec,
        cron::CronSpec,
        item::{ItemKind, ItemSpec},
    },
    traffic::network::NetworkSpec,
    validate::Problem,
    volume::VolumeSpec,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{kind::Kind, unexpected};
use crate::http::{Caller, Refusal};

/// A secret or config with its value, which is text or, where it is none, base64.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct DeclaredItem {
    name: String,
    labels: BTreeMap<String, String>,
    template: bool,
    value: Option<String>,
    value_base64: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct DeclaredNode {
    name: String,
    #[serde(flatten)]
    spec: NodeSpec,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(default)]
struct DeclaredUser {
    name: String,
    roles: Vec<UserRole>,
    life: Duration,
    /// `None`: as it is. Who sends back what was shown must not let somebody in again.
    disabled: Option<bool>,
}

impl Default for DeclaredUser {
    fn default() -> Self {
        Self { name: String::new(), roles: Vec::new(), life: DEFAULT_LIFE, disabled: None }
    }
}

fn read_back<T: DeserializeOwned>(whole: &Value) -> Result<T, Refusal> {
    serde_json::from_value(whole.clone()).map_err(|error| ApiError::internal(error.to_string()).into())
}

impl Kind {
    /// The field that has its name.
    pub fn name_field(&self) -> &'static str {
        if self.is == Is::Object(ObjectKind::Registry) { "host" } else { "name" }
    }

    fn unit(&self, path: &str) -> Option<Unit> {
        match (self.is, path) {
            (Is::Object(ObjectKind::User), "life") | (Is::Object(ObjectKind::Cron), "missed.run-once") => {
                Some(Unit::Duration)
            }
            (Is::Object(kind), _) => kind.units().iter().find(|(of, _)| *of == path).map(|(_, unit)| *unit),
            _ => None,
        }
    }

    fn whole(&self, tree: Value) -> Result<Value, Mismatch> {
        match self.is {
            Is::Object(ObjectKind::Cron) => whole::<CronSpec>(tree),
            Is::Object(ObjectKind::Network) => whole::<NetworkSpec>(tree),
            Is::Object(ObjectKind::Item(_)) => whole::<DeclaredItem>(tree),
            Is::Node => whole::<DeclaredNode>(tree),
            Is::Object(ObjectKind::User) => whole::<DeclaredUser>(tree),
            Is::Service => whole::<ServiceSpec>(tree),
            Is::Object(kind) => Ok(whole::<Object>(json!({ kind.word(): tree }))?[kind.word()].take()),
            Is::Task | Is::Manager | Is::JoinToken | Is::Joiner => Ok(tree),
        }
    }

    /// Reads a declaration for the object of a name.
    ///
    /// # Errors
    /// It is of another kind or name; or all unknown fields and wrong values, each with its path.
    pub fn read(&self, name: &str, mut tree: Value) -> Result<Value, Vec<Problem>> {
        let mut problems = Problems::default();
        self.take_names(name, &mut tree, &mut problems);
        self.take_shown(&mut tree);
        let left: Vec<_> = self.kept().iter().filter(|field| tree[field].is_null()).collect();
        if let Some(fields) = tree.as_object_mut() {
            left.iter().for_each(|field| _ = fields.remove(**field));
        }
        let job = tree
            .as_object_mut()
            .filter(|_| self.is == Is::Object(ObjectKind::Cron))
            .and_then(|cron| cron.remove("job"));
        declaration::read_units(&mut tree, |path| self.unit(path), &mut problems);
        let mut whole = match self.whole(tree.clone()) {
            Ok(whole) => whole,
            Err(error) => {
                if !self.wrong_fields(&tree, &|part| part, "", &mut problems) {
                    problems.add("", error.inner());
                }
                return problems.finish(Value::Null);
            }
        };
        declaration::find_unknown(&tree, &whole, &|part| self.whole(part), &mut String::new(), &mut problems);
        match job.map(declaration::read) {
            Some(Ok(loaded)) => whole["job"] = json!(loaded.spec),
            Some(Err(wrong)) => {
                wrong.iter().for_each(|wrong| problems.add(&format!("job.{}", wrong.path), &wrong.message));
            }
            None => {}
        }
        if matches!(self.is, Is::Object(ObjectKind::Item(_))) {
            take_value(&mut whole, &mut problems);
        }
        left.into_iter().for_each(|field| whole[field] = Value::Null);
        problems.finish(whole)
    }

    /// The fields that stay as they are when a declaration leaves them out.
    fn kept(&self) -> &'static [&'static str] {
        match self.is {
            Is::Object(ObjectKind::Cron) => &["suspended"],
            Is::Node => &["availability", "class", "labels", "resources"],
            Is::Object(ObjectKind::Item(_)) => &["labels", "template"],
            _ => &[],
        }
    }

    /// Every declaration may say its kind, and its name as `name`.
    fn take_names(&self, name: &str, tree: &mut Value, problems: &mut Problems) {
        let Value::Object(fields) = tree else { return };
        if let Some(kind) = fields.remove("kind").filter(|kind| kind != self.word) {
            problems.add("kind", format!("the body is for a {kind}, the path for a {}", self.word));
        }
        let said = fields.remove("name").or_else(|| fields.remove(self.name_field()));
        if let Some(said) = said.filter(|said| !said.is_null() && said != name) {
            problems.add(self.name_field(), format!("the body is for {said}, the path for \"{name}\""));
        }
        fields.insert(self.name_field().to_owned(), name.into());
    }

    /// What is shown beside what was declared may come back with it.
    fn take_shown(&self, tree: &mut Value) {
        let Value::Object(fields) = tree else { return };
        if !matches!(self.is, Is::Object(ObjectKind::Registry | ObjectKind::Issuer)) {
            return;
        }
        ["by", "set", "said", "services", "conditions"].iter().for_each(|shown| _ = fields.remove(*shown));
        // A login is shown without its secret; sent back like that, it stays as it is.
        let login = fields.get("login").filter(|_| self.is == Is::Object(ObjectKind::Registry)).cloned();
        if let Some(login) = login.filter(|login| serde_json::from_value::<Login>(login.clone()).is_err())
            && serde_json::from_value::<LoginKind>(login.clone()).is_ok()
        {
            fields.remove("login");
            fields.insert("kept_login".into(), login);
        }
    }

    /// Tries each field alone, and those below one that is wrong; whether any is.
    fn wrong_fields(
        &self,
        tree: &Value,
        around: &dyn Fn(Value) -> Value,
        path: &str,
        problems: &mut Problems,
    ) -> bool {
        let Value::Object(fields) = tree else { return false };
        let mut found = false;
        for (key, field) in fields {
            let alone = |part: Value| around(json!({ key: part }));
            let Err(error) = self.whole(alone(field.clone())) else { continue };
            // What is missing is so because it was left out here.
            if matches!(error.inner(), Cause::Missing(_)) {
                continue;
            }
            let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            if !self.wrong_fields(field, &alone, &path, problems) {
                problems.add(&path, error.inner());
            }
            found = true;
        }
        found
    }

    /// The whole declaration of something that is there, without the values that nobody is shown.
    ///
    /// # Errors
    /// The cluster's refusal.
    pub async fn present(&self, caller: &Caller, item: &Value) -> Result<Value, Refusal> {
        let object = self.object(item);
        let mut tree = object.get("spec").unwrap_or(object).clone();
        match self.is {
            Is::Object(ObjectKind::User) => tree["disabled"] = (object["disabled"] == true).into(),
            Is::Object(ObjectKind::Item(kind)) => {
                tree.as_object_mut().map(|fields| fields.remove("kind"));
                if kind == ItemKind::Config {
                    let question = Question::GetItem { kind, name: self.name(item) };
                    let whole: ItemView = caller.read_state(question).await?.try_into()?;
                    if let Some(value) = whole.value {
                        put_value(&mut tree, value.reveal());
                    }
                }
            }
            Is::Node => {
                tree["name"] = self.name(item).into();
                // It tells how a drain was asked for; nobody declares it.
                tree.as_object_mut().map(|fields| fields.remove("drains_if_room"));
            }
            Is::Object(ObjectKind::Volume) => tree = json!(read_back::<VolumeSpec>(&tree)?.as_declared()),
            _ => self.take_shown(&mut tree),
        }
        self.whole(tree).map_err(|error| ApiError::internal(error.to_string()).into())
    }

    /// A whole declaration for people: its kind and name, and what differs from the defaults, without secrets.
    pub fn shown(&self, whole: &Value) -> Value {
        let mut tree = whole.clone();
        let job = tree
            .as_object_mut()
            .filter(|_| self.is == Is::Object(ObjectKind::Cron))
            .and_then(|cron| cron.remove("job"));
        let name = tree.as_object_mut().and_then(|fields| fields.remove(self.name_field()));
        match self.is {
            Is::Object(ObjectKind::Item(ItemKind::Secret)) => {
                tree["value"].take();
                tree["value_base64"].take();
            }
            Is::Object(ObjectKind::Registry) => {
                let spec = serde_json::from_value::<RegistrySpec>(whole.clone()).unwrap_or_default();
                tree["login"] = json!(spec.login_kind().or(spec.kept_login));
                tree["kept_login"].take();
            }
            Is::Service => {
                let spec = serde_json::from_value::<ServiceSpec>(whole.clone()).unwrap_or_default();
                tree = declaration::tree(&spec);
            }
            _ => {}
        }
        if self.is != Is::Service {
            let mut default = self.whole(json!({})).unwrap_or_default();
            if self.is == Is::Object(ObjectKind::User) {
                default["disabled"] = false.into();
            }
            // First, or half of a duration would equal the default.
            [&mut tree, &mut default].into_iter().for_each(|tree| {
                declaration::write_units(tree, |path| self.unit(path));
            });
            declaration::prune(&mut tree, &default);
        }
        if let Some(job) = job.and_then(|job| serde_json::from_value::<ServiceSpec>(job).ok()) {
            tree["job"] = declaration::tree(&job);
        }
        tree["kind"] = self.word.into();
        tree["name"] = name.unwrap_or_default();
        tree
    }

    /// What a declaration leaves to what is there.
    pub fn fill(&self, wanted: &mut Value, present: Option<&Value>) {
        let none = json!({});
        let present = present.unwrap_or(&none);
        if matches!(self.is, Is::Object(ObjectKind::Item(_))) {
            for (field, default) in [("labels", json!({})), ("template", json!(false))] {
                if wanted[field].is_null() {
                    wanted[field] = present.get(field).cloned().unwrap_or(default);
                }
            }
        }
        match self.is {
            Is::Object(ObjectKind::User) if wanted["disabled"].is_null() => {
                wanted["disabled"] = (present["disabled"] == true).into();
            }
            // A file with a node's labels must not end its drain.
            Is::Node => {
                let left_out = Vec::from_iter(self.kept().iter().filter(|field| wanted[field].is_null()));
                for field in left_out {
                    match (present.get(field), wanted.as_object_mut()) {
                        (Some(value), _) => wanted[field] = value.clone(),
                        (None, fields) => _ = fields.and_then(|fields| fields.remove(*field)),
                    }
                }
            }
            // Whoever suspended it had a reason.
            Is::Object(ObjectKind::Cron) if wanted["suspended"].is_null() => {
                wanted["suspended"] = (present["suspended"] == true).into();
            }
            Is::Object(ObjectKind::Item(_))
                if wanted["value"].is_null() && wanted["value_base64"].is_null() =>
            {
                wanted["value"] = present["value"].clone();
                wanted["value_base64"] = present["value_base64"].clone();
            }
            _ => {}
        }
    }

    /// What makes a declaration true of the object of its name, one after the other; nothing where it is true already. Both are whole.
    ///
    /// # Errors
    /// It can never be true.
    pub fn changes(&self, wanted: &Value, present: Option<&Value>) -> Result<Vec<Question>, Refusal> {
        let only = |question| Ok(vec![question]);
        match (self.is, present) {
            (Is::Object(ObjectKind::DeployBinding | ObjectKind::Network), Some(present)) => {
                self.stay(wanted, present, |_| true).map(|()| Vec::new())
            }

            (Is::Object(ObjectKind::Cron), _) => only(Question::put(Object::Cron(read_back(wanted)?))),
            (Is::Object(ObjectKind::Network), None) => {
                only(Question::put(Object::Network(read_back(wanted)?)))
            }
            (Is::Object(ObjectKind::Item(kind)), _) => {
                let item: DeclaredItem = read_back(wanted)?;
                if let Some(present) = present {
                    self.stay(wanted, present, |field| !field.starts_with("value"))?;
                }
                let value = value(&item);
                let spec = ItemSpec { kind, name: item.name, labels: item.labels, template: item.template };
                match (value, present) {
                    (None, Some(_)) => Ok(Vec::new()),
                    (None, None) => {
                        let message =
                            format!("a new {kind} has to have one (value_base64 where it is no text)");
                        Err(vec![Problem::invalid("value", message)].into())
                    }
                    (Some(value), None) => only(Question::put(Object::Item { spec, value })),
                    (Some(value), Some(_)) => only(Question::UpdateItem {
                        kind,
                        name: spec.name,
                        value,
                        same: false,
                        except: Vec::new(),
                    }),
                }
            }
            (Is::Node, Some(present)) => {
                let [wanted, present]: [DeclaredNode; 2] = [read_back(wanted)?, read_back(present)?];
                let change = node_change(wanted.spec, &present.spec);
                if change == NodeChange::default() {
                    return Ok(Vec::new());
                }
                only(Question::UpdateNode {
                    node: wanted.name,
                    change: NodeChange { if_room: true, ..change },
                })
            }
            (Is::Node, None) => {
                let message = message!(NodeNotJoined { wanted: wanted["name"] });
                Err(ApiError::new(ErrorCode::NotFound, message).into())
            }
            (Is::Object(ObjectKind::User), _) => {
                user_changes(read_back(wanted)?, present.map(read_back).transpose()?)
            }
            (Is::Object(kind), _) => only(Question::put(read_back(&json!({ kind.word(): wanted }))?)),
            (Is::Service | Is::Task | Is::Manager | Is::JoinToken | Is::Joiner, _) => {
                Err(unexpected().into())
            }
        }
    }

    /// # Errors
    /// Something differs that is the same for as long as the object is there.
    fn stay(&self, wanted: &Value, present: &Value, stays: impl Fn(&str) -> bool) -> Result<(), Refusal> {
        // What is false is left out.
        let is_off = |(field, value): &(&String, &Value)| **value == true && wanted.get(field).is_none();
        let turned_off = present.as_object().into_iter().flatten().filter(is_off);
        let fields = wanted.as_object().into_iter().flatten();
        let other = fields.filter(|(field, value)| present[field.as_str()] != **value).chain(turned_off);
        let other = other.filter(|(field, _)| stays(field));
        let message =
            format!("never changes: delete the {}, and declare it anew", self.word.replace('-', " "));
        let problems: Vec<Problem> = other.map(|(field, _)| Problem::invalid(field, &message)).collect();
        if problems.is_empty() { Ok(()) } else { Err(problems.into()) }
    }
}

fn user_changes(wanted: DeclaredUser, present: Option<DeclaredUser>) -> Result<Vec<Question>, Refusal> {
    let DeclaredUser { name, roles, life, disabled } = wanted;
    let is_new = present.is_none();
    let present =
        present.unwrap_or_else(|| DeclaredUser { roles: roles.clone(), life, ..DeclaredUser::default() });
    let change = UserChange {
        roles: Some(roles.clone()).filter(|roles| *roles != present.roles),
        life: Some(life).filter(|life| *life != present.life),
        disabled: disabled.filter(|disabled| *disabled != present.disabled.unwrap_or_default()),
    };
    let create = is_new.then(|| Question::put(Object::User(UserSpec { name: name.clone(), roles, life })));
    let change = (change != UserChange::default()).then_some(Question::UpdateUser { user: name, change });
    Ok(create.into_iter().chain(change).collect())
}

fn node_change(wanted: NodeSpec, present: &NodeSpec) -> NodeChange {
    let gone = present.labels.keys().filter(|key| !wanted.labels.contains_key(*key));
    // What is declared no longer is none from now on.
    let mut resources: Counts = present.resources.keys().map(|name| (name.clone(), 0)).collect();
    resources.extend(wanted.resources);
    resources.retain(|name, count| present.resources.get(name) != Some(count));
    NodeChange {
        availability: Some(wanted.availability).filter(|wanted| *wanted != present.availability),
        class: Some(wanted.class).filter(|wanted| *wanted != present.class),
        remove_labels: gone.cloned().collect(),
        set_labels: wanted
            .labels
            .iter()
            .filter(|(key, value)| present.labels.get(*key) != Some(*value))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect(),
        resources,
        ..NodeChange::default()
    }
}

/// Text is text, whichever way it was written, so that the same value always looks the same.
fn take_value(item: &mut Value, problems: &mut Problems) {
    let Some(text) = item["value_base64"].as_str() else { return };
    if !item["value"].is_null() {
        return problems.add("value_base64", "write this or value, not both");
    }
    match STANDARD.decode(text) {
        Ok(bytes) => put_value(item, &bytes),
        Err(_) => problems.add("value_base64", "is no base64"),
    }
}

fn put_value(item: &mut Value, bytes: &[u8]) {
    let text = std::str::from_utf8(bytes).ok();
    item["value_base64"] = json!(text.is_none().then(|| STANDARD.encode(bytes)));
    item["value"] = json!(text);
}

fn value(item: &DeclaredItem) -> Option<Clear> {
    let bytes = item.value_base64.as_ref().and_then(|text| STANDARD.decode(text).ok());
    item.value.clone().map(String::into_bytes).or(bytes).map(Clear::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_that_are_null_stay_as_they_are() {
        let Ok(kind) = Kind::of("secrets") else { panic!("there are secrets") };
        let mut wanted = kind.read("pw", json!({ "labels": null, "value": "new" })).unwrap();
        kind.fill(&mut wanted, Some(&json!({ "labels": { "app": "mx" } })));
        assert_eq!(wanted["labels"]["app"], "mx");
    }

    #[test]
    fn labels_without_a_value_are_none() {
        let Ok(kind) = Kind::of("networks") else { panic!("there are networks") };
        assert_eq!(kind.read("a", json!({ "labels": null })).unwrap(), kind.read("a", json!({})).unwrap());
    }

    #[test]
    fn a_password_in_a_wrong_shape_is_not_quoted() {
        for (kind, tree, path) in [
            ("secrets", json!({ "value": 4711 }), "value"),
            ("registries", json!({ "login": "ci:4711" }), "login"),
            ("registries", json!({ "login": { "username": "ci", "password": "4711" } }), "login.password"),
        ] {
            let Ok(kind) = Kind::of(kind) else { panic!("there are {kind}") };
            let problems = kind.read("a.example", tree).unwrap_err();
            assert!(problems.iter().any(|problem| problem.path == path), "{problems:?}");
            assert!(
                problems.iter().all(|problem| !problem.message.as_str().contains("4711")),
                "{problems:?}"
            );
        }
    }
}
