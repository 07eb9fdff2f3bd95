//! The inputs and answers of `/v1/stacks`.

use std::collections::BTreeMap;

use model::{
    request::{Difference, StackView},
    status::Message,
};
use serde::{Deserialize, Serialize};

/// Compose files to deploy. The manager reads no other file and no other variable.
#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({
    "compose": "services:\n  web:\n    image: registry.example/web:${TAG}\n",
    "variables": { "TAG": "1.0" },
})))]
pub struct DeployStack {
    /// The text of `compose.yaml`.
    pub compose: String,
    /// Text files by their paths: those that the Compose file names, `.env` and `compose.override.yaml`.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// More files, with their contents in Base64.
    #[serde(default)]
    pub binary_files: BTreeMap<String, String>,
    /// Values for `${NAME}`, which override those of `.env`.
    #[serde(default)]
    pub variables: BTreeMap<String, String>,
    /// The profiles to deploy.
    #[serde(default)]
    pub profiles: Vec<String>,
    /// The project's absolute path on the nodes; relative bind mounts need it.
    pub directory: Option<String>,
    /// Remove what the files do not declare any more; never a volume.
    #[serde(default)]
    pub prune: bool,
}

/// A deployment that the managers continue by themselves.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StartedDeployment {
    /// Its entry in the stack's `deployments` has this number, and shows its state and warnings.
    pub revision: u64,
    /// The keys of the files that have no effect or another meaning than in Compose.
    pub remarks: Vec<String>,
}

/// What a deployment would do.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StackDiff {
    /// The objects that differ from the files.
    pub differences: Vec<Difference>,
    /// Warnings.
    pub warnings: Vec<Message>,
    /// The keys of the files that have no effect or another meaning than in Compose.
    pub remarks: Vec<String>,
    /// Why the deployment would be refused; null: it would begin.
    pub refusal: Option<Message>,
}

/// All stacks.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Stacks {
    /// Each with its newest deployment, by name.
    pub items: Vec<StackView>,
}
