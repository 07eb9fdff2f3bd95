//! Builds the description of one method of one path.

use serde_json::{Value, json};

/// A call, its answers left open.
pub struct Call(pub Value);

impl Call {
    pub fn new(tag: &str, id: &str, summary: impl Into<String>) -> Self {
        let summary = summary.into();
        Self(
            json!({ "tags": [tag], "operationId": id, "summary": summary, "parameters": [], "responses": {} }),
        )
    }

    pub fn describe(mut self, text: &str) -> Self {
        self.0["description"] = text.into();
        self
    }

    pub fn parameter(mut self, parameter: Value) -> Self {
        self.0["parameters"].as_array_mut().expect("a list").push(parameter);
        self
    }

    pub fn query(self, name: &str, schema: Value, description: &str) -> Self {
        self.parameter(json!({ "name": name, "in": "query", "schema": schema, "description": description }))
    }

    pub fn headers(self, names: &[&str]) -> Self {
        let reference = |name: &&str| json!({ "$ref": format!("#/components/parameters/{name}") });
        names.iter().map(reference).fold(self, Self::parameter)
    }

    pub fn body(mut self, schema: Value, example: Value, required: bool) -> Self {
        self.0["requestBody"] = json!({
            "required": required,
            "content": { "application/json": { "schema": schema, "example": example } },
        });
        self
    }

    pub fn answer(mut self, status: &str, description: &str, schema: Option<Value>) -> Self {
        let mut answer = json!({ "description": description });
        if let Some(schema) = schema {
            answer["content"] = json!({ "application/json": { "schema": schema } });
        }
        self.0["responses"][status] = answer;
        self
    }

    pub fn tagged(mut self) -> Self {
        for status in ["200", "201", "202"] {
            if let Some(answer) = self.0["responses"].get_mut(status) {
                answer["headers"] = json!({ "ETag": { "$ref": "#/components/headers/ETag" } });
            }
        }
        self
    }

    /// The refusals besides those that every call may get.
    pub fn refused(mut self, statuses: &[&str]) -> Value {
        for status in ["400", "401", "403", "503", "504"].iter().chain(statuses) {
            self.0["responses"][*status] = json!({ "$ref": format!("#/components/responses/{status}") });
        }
        self.0
    }
}

/// The refusals that a change may get.
pub const CHANGES: &[&str] = &["404", "409", "412", "413", "423", "429"];
