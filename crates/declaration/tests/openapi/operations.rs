//! Describes the table in `declaration::operations`, and `exec`.

use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use super::{
    call::{CHANGES, Call},
    schemas::{Schemas, camel},
};

macro_rules! describe_all {
    ($($summary:literal $method:ident $path:literal $handler:ident($input:ident) -> $shape:ident $(<$answer:ty>)?;)*) => {
        pub fn add(schemas: &mut Schemas, paths: &mut Map<String, Value>) {
            paths.insert("/v1/stacks/{name}".to_owned(), stack_name());
            $(
            let call = start::<declaration::operations::$input>(schemas, (stringify!($method), $path), stringify!($handler), $summary);
            let call = $shape $(::<$answer>)? (schemas, call);
            item(paths, $path)[stringify!($method)] = call.refused(CHANGES);
        )*}
    };
}

declaration::with_operations!(describe_all);

/// Stacks are no kind of object, whose paths would describe the name.
fn stack_name() -> Value {
    json!({ "parameters": [{
        "name": "name", "in": "path", "required": true, "description": "The stack's name.",
        "schema": { "type": "string" }, "example": "shop",
    }] })
}

/// A call with its input.
fn start<Input: JsonSchema>(
    schemas: &mut Schemas,
    (method, path): (&str, &str),
    handler: &str,
    summary: &str,
) -> Call {
    let kind = declaration::kinds::all().find(|kind| path.split('/').nth(1) == Some(kind.path));
    let id = handler[..1].to_owned() + &camel(handler)[1..];
    let other = if path.starts_with("/stacks") { "stacks" } else { "cluster" };
    let call = Call::new(kind.map_or(other, |kind| kind.path), &id, summary);
    let input = schemas.query::<Input>();
    let required = input["required"].as_array().cloned().unwrap_or_default();
    if !matches!(method, "get" | "delete") {
        let call = call.headers(&["Idempotency-Key"]);
        return call.body(schemas.taken::<Input>(), input["examples"][0].clone(), !required.is_empty());
    }
    input["properties"].as_object().into_iter().flatten().fold(call, |call, (name, field)| {
        // A parameter is left out, and never null.
        let schema = match &field["type"] {
            Value::Array(types) => json!({ "type": types[0] }),
            Value::Null => json!({ "$ref": field["$ref"] }),
            only => json!({ "type": only }),
        };
        call.parameter(json!({
            "name": name, "in": "query", "schema": schema, "description": field["description"],
            "required": required.contains(&json!(name)),
        }))
    })
}

/// The entry of a path. One below an object has that object's parameters.
fn item<'a>(paths: &'a mut Map<String, Value>, path: &str) -> &'a mut Value {
    let object = path.split_once("{name}").map(|(kind, _)| format!("/v1{kind}{{name}}"));
    let new =
        object.map_or_else(|| json!({}), |object| json!({ "parameters": paths[&object]["parameters"] }));
    paths.entry(format!("/v1{path}")).or_insert(new)
}

fn json<Answer: JsonSchema>(schemas: &mut Schemas, call: Call) -> Call {
    call.answer("200", "The result.", Some(schemas.shown::<Answer>()))
}

fn accepted(_: &mut Schemas, call: Call) -> Call {
    call.answer("202", "The managers have accepted the change.", None)
}

fn lines(_: &mut Schemas, call: Call) -> Call {
    let mut call = call.answer("200", "A JSON object on each line.", None);
    call.0["responses"]["200"]["content"] =
        json!({ "application/x-ndjson": { "schema": { "type": "string" } } });
    call
}

fn file(_: &mut Schemas, call: Call) -> Call {
    let mut call = call.answer("200", "The file. A transfer that breaks off is incomplete.", None);
    let schema = json!({ "type": "string", "format": "binary" });
    call.0["responses"]["200"]["content"] = json!({ "application/octet-stream": { "schema": schema } });
    call
}

pub fn add_exec(paths: &mut Map<String, Value>) {
    let (text, flag) = (json!({ "type": "string" }), json!({ "type": "boolean" }));
    let texts = json!({ "type": "array", "items": text });
    for (kind, id) in [("services", "execInService"), ("tasks", "execInTask")] {
        let call = Call::new(kind, id, "Run a command in a running task, over a WebSocket")
            .describe(
                "The first byte of each binary message is its channel: 0 input, 1 output, 2 errors, 3 the final \
                 status as JSON, 4 `columns` and `rows` of the terminal as JSON. The bytes 255 0 end the input.",
            )
            .query("command", texts.clone(), "The program, and then each argument.")
            .query("stdin", flag.clone(), "The command reads channel 0.")
            .query("tty", flag.clone(), "The command gets a terminal.")
            .query("env", texts.clone(), "A variable as NAME=VALUE.")
            .query("user", text.clone(), "As whom it runs.")
            .query("workdir", text.clone(), "Where it runs.")
            .query("despite-freeze", text.clone(), "Why it runs although the node is frozen.")
            .answer("101", "The WebSocket is open.", None);
        item(paths, &format!("/{kind}/{{name}}/exec"))["get"] = call.refused(&["404", "409", "423", "429"]);
    }
}
