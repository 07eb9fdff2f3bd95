//! Schemas of the types, as the API writes and reads them.

use std::collections::BTreeMap;

use declaration::{SERVICE_UNITS, units};
use model::cluster::{ObjectKind, declared::Unit};
use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Value, json};

const PLACE: &str = "#/components/schemas/";

/// Collects what is referred to.
pub struct Schemas {
    taken: SchemaGenerator,
    shown: SchemaGenerator,
    own: BTreeMap<String, Value>,
    /// The words for kinds that a declaration may say, by its schema.
    words: BTreeMap<String, Vec<String>>,
    /// The schemas of objects, which the API shows with their conditions.
    objects: Vec<String>,
}

impl Default for Schemas {
    fn default() -> Self {
        let settings = || SchemaSettings::draft2020_12().with(|all| all.definitions_path = PLACE.into());
        Self {
            taken: settings().for_deserialize().into_generator(),
            shown: settings().for_serialize().into_generator(),
            own: BTreeMap::new(),
            words: BTreeMap::new(),
            objects: Vec::new(),
        }
    }
}

impl Schemas {
    /// What can be declared of a kind. Where it is shown it has the same schema, so that clients can change and return it.
    pub fn declared<T: JsonSchema>(&mut self, kind: &str) -> Value {
        let schema = self.taken.subschema_for::<T>().to_value();
        self.words.entry(reference(&schema).expect("a type with a name")).or_default().push(kind.to_owned());
        schema
    }

    /// Something that is only shown.
    pub fn shown<T: JsonSchema>(&mut self) -> Value {
        self.shown.subschema_for::<T>().to_value()
    }

    /// An object as it is listed.
    pub fn with_conditions<T: JsonSchema>(&mut self) -> Value {
        let schema = self.shown::<T>();
        self.objects.push(reference(&schema).expect("a type with a name"));
        schema
    }

    /// A body or a parameter.
    pub fn taken<T: JsonSchema>(&mut self) -> Value {
        self.taken.subschema_for::<T>().to_value()
    }

    /// The schema of a query, whose fields are parameters.
    pub fn query<T: JsonSchema>(&mut self) -> Value {
        let mut schema = T::json_schema(&mut self.taken).to_value();
        tidy(&mut schema);
        schema
    }

    /// A schema that no type has.
    pub fn add(&mut self, name: &str, schema: Value) -> Value {
        self.own.insert(name.into(), schema);
        json!({ "$ref": format!("{PLACE}{name}") })
    }

    pub fn finish(mut self) -> Value {
        let conditions = self.shown::<model::status::Conditions>();
        let mut all = self.shown.take_definitions(true);
        all.extend(self.taken.take_definitions(true));
        all.extend(self.own);
        let mut all = Value::Object(all);
        for name in self.objects {
            all[name]["properties"]
                .as_object_mut()
                .expect("fields")
                .entry("conditions")
                .or_insert(conditions.clone());
        }
        for (name, words) in self.words {
            let fields = &mut all[name]["properties"];
            fields["kind"] =
                json!({ "type": "string", "enum": words, "description": "As the path says it; in files." });
            if fields.get("name").is_none() {
                fields["name"] = json!({ "type": "string", "description": "As the path says it." });
            }
        }
        // A registry's login is shown without its secret, and stays if it is sent back so.
        let logins =
            all["RegistrySpec"]["properties"]["login"]["anyOf"].as_array_mut().expect("a login or null");
        logins.push(json!({ "$ref": format!("{PLACE}LoginKind") }));
        write_units(&mut all);
        shorten_services(&mut all);
        join_words(&mut all);
        name_shapes(&mut all);
        tidy(&mut all);
        all
    }
}

macro_rules! name_declarations {
    ($($kind:ident: $($spec:ident)::+ $(in $holder:ident)?, $one:literal, $many:literal;)*) => {
        /// The schema of each kind's declaration.
        const DECLARATIONS: &[(ObjectKind, &str)] = &[$((ObjectKind::$kind, *[$(stringify!($spec)),+].last().unwrap()),)*];
    };
}

model::with_object_kinds!(name_declarations);

/// Durations are text everywhere; sizes, shares and times are numbers or text, in the fields that are read so.
fn write_units(all: &mut Value) {
    all["Duration"] = json!({
        "type": "string",
        "description": "A span of time: numbers with units from `d` to `ns`, such as `500ms`, `45s` or `1h30m`.",
        "pattern": r"^(0|([0-9]+(\.[0-9]+)?(d|h|m|s|ms|us|ns))+)$",
        "examples": ["45s"],
    });
    let either = |description: &str, pattern: &str, example: &str| {
        json!({
            "type": ["integer", "string"], "minimum": 0,
            "description": description, "pattern": pattern, "examples": [example],
        })
    };
    all["Size"] = either(
        "A number of bytes, or text with a unit of 1024, such as `512MiB`.",
        r"^[0-9]+(\.[0-9]+)?([kKmMgGtT]([iI]?[bB])?)?$",
        "512MiB",
    );
    all["LogShare"] = either(
        "Which share of the requests: `off`, `all`, or one of so many as in `1/100`.",
        r"^(off|all|1/[1-9][0-9]*)$",
        "1/100",
    );
    all["Time"] = either(
        "A point in time such as `2026-11-23T08:00:00Z`, or in microseconds since 1970.",
        r"^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]+)?(Z|[+-][0-9]{2}:[0-9]{2})$",
        "2026-11-23T08:00:00Z",
    );
    let of_services = SERVICE_UNITS.iter().map(|(path, unit)| ("ServiceSpec", *path, *unit));
    let of_objects = DECLARATIONS
        .iter()
        .flat_map(|(kind, owner)| kind.units().iter().map(|(path, unit)| (*owner, *path, *unit)));
    for (owner, path, unit) in of_services.chain(of_objects) {
        let name = match unit {
            Unit::Duration => continue,
            Unit::Size => "Size",
            Unit::Share => "LogShare",
            Unit::Time => "Time",
        };
        let place = find(all, owner, path);
        let field = all.pointer_mut(&place).expect("it was found");
        let described = field.get("description").cloned().unwrap_or_default();
        let takes_null = field.to_string().contains("\"null\"");
        let own = json!({ "$ref": format!("{PLACE}{name}") });
        *field = if takes_null { json!({ "anyOf": [own, { "type": "null" }] }) } else { own };
        field["description"] = described;
    }
}

/// Where the schema of a declaration's field is.
fn find(all: &Value, owner: &str, path: &str) -> String {
    path.split('.').fold(format!("/{owner}"), |owner, step| {
        let name = step.trim_end_matches("[]");
        let is_whole = |schema: &&Value| schema.get("properties").or(schema.get("oneOf")).is_some();
        let owner = match all.pointer(&owner) {
            Some(schema) if !is_whole(&schema) => format!("/{}", reference(schema).expect("fields")),
            _ => owner,
        };
        // One of several shapes is named by its only field.
        let variants = (0..9).map(|number| format!("{owner}/oneOf/{number}/properties/{name}"));
        let mut places = std::iter::once(format!("{owner}/properties/{name}")).chain(variants);
        places
            .find(|place| all.pointer(place).is_some())
            .unwrap_or_else(|| panic!("{path}: no {name} in {owner}"))
    })
}

fn reference(schema: &Value) -> Option<String> {
    match schema {
        Value::Object(fields) => match fields.get("$ref") {
            Some(Value::String(name)) => name.strip_prefix(PLACE).map(str::to_owned),
            _ => fields.values().find_map(reference),
        },
        Value::Array(items) => items.iter().find_map(reference),
        _ => None,
    }
}

/// What the API leaves out of a service because its declaration says it (`orchestrator/src/rest/services.rs`).
fn shorten_services(all: &mut Value) {
    for (name, left_out) in [("Service", &["templates", "previous", "vacant"][..]), ("Release", &["spec"])] {
        let schema = &mut all[name];
        for field in left_out {
            schema["properties"].as_object_mut().and_then(|fields| fields.remove(*field)).expect("a field");
        }
        schema["required"]
            .as_array_mut()
            .expect("a list")
            .retain(|field| !left_out.iter().any(|gone| field == gone));
    }
}

/// Words with a description each become one list of words, which generators of clients understand better.
fn join_words(all: &mut Value) {
    for schema in all.as_object_mut().expect("schemas").values_mut() {
        let Some(Value::Array(shapes)) = schema.get_mut("oneOf") else { continue };
        let (said, mut shapes): (Vec<Value>, Vec<Value>) =
            std::mem::take(shapes).into_iter().partition(|shape| shape.get("const").is_some());
        let words: Vec<Value> = said.iter().map(|word| word["const"].clone()).collect();
        let about = said.iter().map(|word| {
            let about = word["description"].as_str().unwrap_or_default();
            format!(" `{}`: {about}", word["const"].as_str().expect("a word"))
        });
        let about =
            schema["description"].as_str().unwrap_or_default().to_owned() + &about.collect::<String>();
        schema["description"] = about.into();
        let words = json!({ "type": "string", "enum": words });
        if shapes.is_empty() {
            let fields = schema.as_object_mut().expect("a schema");
            fields.remove("oneOf");
            fields.extend(words.as_object().cloned().expect("a schema"));
        } else {
            shapes.extend((!said.is_empty()).then_some(words));
            schema["oneOf"] = shapes.into();
        }
    }
}

/// Names each shape of a value that has several, and gives what is inside a schema of its own: generators of clients call
/// their types so.
fn name_shapes(all: &mut Value) {
    let mut inside = BTreeMap::new();
    for (name, schema) in all.as_object_mut().expect("schemas") {
        let shapes = schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten();
        for shape in shapes.filter(|shape| shape["properties"].is_object()) {
            let (field, value) = shape["properties"]
                .as_object_mut()
                .and_then(|fields| fields.iter_mut().next())
                .expect("a field");
            let title = format!("{name}{}", camel(field));
            if value.get("properties").is_some() {
                let name = format!("{title}Value");
                let reference = json!({ "$ref": format!("{PLACE}{name}") });
                inside.insert(name, std::mem::replace(value, reference));
            }
            shape["title"] = title.into();
        }
    }
    all.as_object_mut().expect("schemas").extend(inside);
}

/// "deploy-binding" is "DeployBinding".
pub fn camel(text: &str) -> String {
    let word = |word: &str| word[..1].to_uppercase() + &word[1..];
    text.split(['-', '_', ' ']).map(word).collect()
}

/// Descriptions without links into the sources, and with the default where that says something.
/// Generated clients would send a schema's `default` in place of a field that was left out.
fn tidy(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            let default = fields.remove("default").and_then(default_text);
            if let Some(Value::String(text)) = fields.get_mut("description") {
                *text = without_links(text);
                text.extend(default.map(|default| format!(" Default: `{default}`.")));
            }
            // Generators for Java take 32 bits for a format that they do not know.
            match fields.get("format").and_then(Value::as_str) {
                Some("uint8" | "uint16") => fields["format"] = "int32".into(),
                Some("uint" | "uint32" | "uint64") => fields["format"] = "int64".into(),
                _ => {}
            }
            fields.values_mut().for_each(tidy);
        }
        Value::Array(items) => items.iter_mut().for_each(tidy),
        _ => {}
    }
}

/// A default as people write it; `None` for one that is off, empty or made of several values.
fn default_text(default: Value) -> Option<String> {
    let text = match default {
        Value::Object(_) => units::duration_text(serde_json::from_value(default).ok()?),
        Value::String(text) => text,
        Value::Bool(_) | Value::Number(_) => default.to_string(),
        Value::Array(_) | Value::Null => return None,
    };
    Some(text).filter(|text| !matches!(text.as_str(), "" | "0" | "0s" | "false"))
}

/// "[`Slot`](Self::slots)" is "`Slot`", and nobody but us says `None`.
fn without_links(text: &str) -> String {
    let mut kept = String::new();
    let mut rest = text;
    while let Some((before, link)) = rest.split_once('[') {
        let Some((label, after)) = link.split_once(']') else { break };
        let is_link = label.starts_with('`') || after.starts_with('(');
        kept.push_str(before);
        kept.push_str(&if is_link { label.to_owned() } else { format!("[{label}]") });
        rest = match after.strip_prefix('(').and_then(|target| target.split_once(')')) {
            Some((_, after)) if is_link => after,
            _ => after,
        };
    }
    (kept + rest).replace('\n', " ").replace("`None`", "null")
}
