//! The operations of the HTTP API that do not declare, read or delete an object, with their inputs and
//! answers. The managers' routes and `proto/openapi.json` both come from this table.

mod stacks;

use std::{net::Ipv4Addr, time::Duration};

pub use model::stack::StackRollback;
use model::{
    access::{Scope, Verb, deployer::DeployVerb, identity::JoinRole},
    cluster::{Ownership, PullBound, declared::Unit},
    id::{DeployTokenId, MemberId},
    login::{Password, Provider, RoleRule},
    node::NodeSpec,
    registry::DefaultRegistry,
    request::PolicyVerdict,
    time::ClusterTime,
    validate::Problem,
    volume::Snapshot,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

pub use self::stacks::{DeployStack, StackDiff, Stacks, StartedDeployment};
use crate::{Problems, find_unknown, read_units, typed};

/// Calls a macro with a row for each operation: its summary, method, path, handler, input and answer.
///
/// The input of `get` and `delete` is the query, otherwise the body. The answer is `json<T>`, `accepted`
/// (202, no body), `lines` (a JSON object on each line) or `file`.
#[macro_export]
macro_rules! with_operations {
    ($then:ident) => {
        $then! {
            "Create a join token" post "/tokens" create_token(CreateToken) -> json<$crate::operations::NewToken>;
            "Create a deploy token" post "/deploy-tokens" create_deploy_token(CreateDeployToken) -> json<$crate::operations::NewDeployToken>;
            "Create or replace a login method" post "/login-methods" set_login_method(SetLoginMethod) -> accepted;
            "Ask whether you may do something" get "/can-i" can_i(CanI) -> json<model::access::Verdict>;
            "Renew your certificate" post "/certificates" renew_certificate(CertificateRequest) -> json<$crate::operations::IssuedCertificate>;
            "Issue a certificate for a user" post "/users/{name}/certificates" certify_user(CertificateRequest) -> json<$crate::operations::IssuedCertificate>;
            "List what policies would refuse today" get "/policy-check" check_policies(CheckPolicies) -> json<$crate::operations::PolicyCheck>;
            "Read the certificate authority" get "/authority" read_authority(NoInput) -> json<model::request::AuthorityView>;
            "Replace the certificate authority" post "/authority/rotate" rotate_authority(RotateAuthority) -> accepted;
            "Stop trusting earlier authorities" post "/authority/finish" finish_rotation(FinishRotation) -> accepted;
            "Revoke the certificate of orch-manager init" post "/authority/revoke-init" revoke_init(NoInput) -> accepted;
            "Read which key encrypts secrets" get "/keys" read_keys(NoInput) -> json<model::request::KeysView>;
            "Encrypt all secrets with a new key" post "/keys/rotate" rotate_key(NoInput) -> accepted;
            "Read the cluster's settings" get "/settings" read_settings(NoInput) -> json<model::cluster::ClusterSettings>;
            "Change some of the cluster's settings" patch "/settings" change_settings(ChangeSettings) -> json<model::cluster::ClusterSettings>;
            "Make another manager the leader" post "/leader/transfer" transfer_leader(TransferLeader) -> accepted;
            "Let a waiting manager join" post "/joiners/{name}/approve" approve_joiner(NoInput) -> accepted;
            "Refuse a waiting manager" post "/joiners/{name}/deny" deny_joiner(NoInput) -> accepted;
            "Download an encrypted backup of the managers' state" post "/backups" back_up_cluster(BackUpCluster) -> file;
            "Apply a restored state to the nodes" post "/restore/confirm" confirm_restore(ConfirmRestore) -> accepted;
            "Read which replicas a rebalance would move" get "/rebalance" preview_rebalance(NoInput) -> json<model::request::Preview>;
            "Move replicas to nodes that suit them better" post "/rebalance" rebalance(NoInput) -> accepted;
            "Read how a service is reached" get "/services/{name}/endpoints" read_endpoints(NoInput) -> json<model::request::EndpointsView>;
            "List stacks" get "/stacks" list_stacks(NoInput) -> json<$crate::operations::Stacks>;
            "Read a stack with its revisions, services and drift" get "/stacks/{name}" read_stack(NoInput) -> json<model::request::StackView>;
            "Begin to deploy Compose files" put "/stacks/{name}" deploy_stack(DeployStack) -> json<$crate::operations::StartedDeployment>;
            "Read what a deployment of Compose files would do" post "/stacks/{name}/diff" diff_stack(DeployStack) -> json<$crate::operations::StackDiff>;
            "Begin to roll a stack back" post "/stacks/{name}/rollback" roll_back_stack(StackRollback) -> json<$crate::operations::StartedDeployment>;
            "Remove a stack; its volumes stay" delete "/stacks/{name}" remove_stack(NoInput) -> accepted;
            "Read what containers use" get "/stats" read_stats(ReadStats) -> lines;
            "Run a cron's job now" post "/crons/{name}/run" run_cron(NoInput) -> json<$crate::operations::StartedJob>;
            "Suspend a cron" post "/crons/{name}/suspend" suspend_cron(NoInput) -> accepted;
            "Resume a cron" post "/crons/{name}/resume" resume_cron(NoInput) -> accepted;
            "Move a volume and its services to another node" post "/volumes/{name}/move" move_volume(MoveVolume) -> accepted;
            "Cancel the move of a volume" delete "/volumes/{name}/move" cancel_volume_move(NoInput) -> accepted;
            "Say which node has a volume's data" put "/volumes/{name}/home" set_volume_home(SetVolumeHome) -> accepted;
            "List the snapshots of a volume" get "/volumes/{name}/snapshots" list_snapshots(NoInput) -> json<$crate::operations::Snapshots>;
            "Back up a volume" post "/volumes/{name}/backup" back_up_volume(BackUpVolume) -> json<model::volume::BackedUp>;
            "Restore a volume from a snapshot" post "/volumes/{name}/restore" restore_volume(RestoreVolume) -> json<model::volume::Restored>;
        }
    };
}

/// The fields of inputs that are written like `45s`.
const DURATIONS: [&str; 4] = ["ttl", "life", "patience.server", "patience.workstation"];

/// Reads the body of an operation.
///
/// # Errors
/// Unknown fields with their paths, or the first wrong value.
pub fn read<T: Serialize + DeserializeOwned>(mut tree: Value) -> Result<T, Vec<Problem>> {
    let mut problems = Problems::default();
    read_units(&mut tree, |path| DURATIONS.contains(&path).then_some(Unit::Duration), &mut problems);
    let input: T = typed::from_tree(tree.clone()).map_err(|error| {
        vec![Problem::invalid(error.path().to_string().trim_start_matches('.'), error.inner())]
    })?;
    let kept = serde_json::to_value(&input).expect("an input is plain data");
    // Required fields must stay in place while another one is tried.
    let read_with = |part: Value| {
        let mut whole = kept.clone();
        merge(&mut whole, part);
        typed::whole::<T>(whole)
    };
    find_unknown(&tree, &kept, &read_with, &mut String::new(), &mut problems);
    problems.finish(input)
}

fn merge(whole: &mut Value, part: Value) {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            part.into_iter().for_each(|(key, field)| merge(whole.entry(key).or_insert(Value::Null), field));
        }
        (whole, part) => *whole = part,
    }
}

/// An operation that takes nothing.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({})))]
#[serde(deny_unknown_fields)]
pub struct NoInput {}

/// A join token to create.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "ttl": "2h", "uses": 5 })))]
#[serde(default)]
pub struct CreateToken {
    /// What it admits; null: an agent.
    pub role: Option<JoinRole>,
    /// How long it is valid, at most `30d`; null: `1h`.
    pub ttl: Option<Duration>,
    /// How often it may be used; null: once.
    pub uses: Option<u32>,
    /// What a node gets that joins with it.
    pub node: NodeSpec,
}

/// A new join token.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewToken {
    /// The token, which is shown only now.
    pub token: String,
    /// When it expires.
    pub expires: ClusterTime,
}

/// A deploy token to create.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "name": "ci", "service": "web", "image": "registry.example/web" })))]
pub struct CreateDeployToken {
    /// Its name.
    pub name: String,
    /// The service that it may deploy.
    #[serde(default)]
    pub service: String,
    /// The repository whose images it may deploy.
    #[serde(default)]
    pub image: String,
    /// The stack that it may deploy, in place of `service` and `image`.
    pub stack: Option<String>,
    /// The team that it belongs to; null: the caller's only team, or the stack's.
    pub team: Option<Scope>,
    /// What it may do; null: deploy, status and logs.
    pub allow: Option<Vec<DeployVerb>>,
    /// How long it is valid, at most `90d`; null: `30d`.
    pub ttl: Option<Duration>,
}

/// A new deploy token.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewDeployToken {
    /// Its id.
    pub id: DeployTokenId,
    /// The token, which is shown only now.
    pub token: String,
    /// When it expires.
    pub expires: ClusterTime,
}

/// A way to log in.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "name": "site", "provider": { "ldap": { "url": "ldaps://ldap.site.example" } }, "rules": [] })))]
pub struct SetLoginMethod {
    /// Its name.
    pub name: String,
    /// Who checks the person.
    pub provider: Provider,
    /// Which groups get which roles.
    pub rules: Vec<RoleRule>,
    /// How long a login is valid, at most `12h`; null: `12h`.
    pub life: Option<Duration>,
    /// The password of the account that searches the directory.
    pub password: Option<Password>,
}

/// A question about your rights.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CanI {
    /// The action.
    pub verb: Verb,
    /// The object; without one, any object.
    pub object: Option<String>,
}

/// A certificate signing request.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "csr": "-----BEGIN CERTIFICATE REQUEST-----…" })))]
pub struct CertificateRequest {
    /// The request as PEM. Only its key is used.
    pub csr: String,
}

/// A new certificate.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IssuedCertificate {
    /// The certificate as PEM.
    pub certificate: String,
    /// The certificates of the cluster's authority as PEM.
    pub authority: String,
}

/// What to check.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CheckPolicies {
    /// As if teams might name only what is theirs, shared or granted.
    pub ownership: bool,
}

/// The services and crons that would be refused today.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PolicyCheck {
    /// One for each object.
    pub items: Vec<PolicyVerdict>,
}

/// The authority to replace.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "current": "-----BEGIN CERTIFICATE-----…" })))]
pub struct RotateAuthority {
    /// `certificate` of `GET /v1/authority`, so that a repeated request does not rotate twice.
    pub current: String,
}

/// The authority that alone is trusted from now on.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "current": "-----BEGIN CERTIFICATE-----…" })))]
pub struct FinishRotation {
    /// `certificate` of `GET /v1/authority`.
    pub current: String,
    /// Also if nodes still have certificates of an earlier authority.
    #[serde(default)]
    pub leave_behind: bool,
}

/// New settings. Those that are left out stay as they are.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "approve_managers": true })))]
#[serde(default)]
pub struct ChangeSettings {
    /// After how much silence a node is down.
    pub patience: ChangePatience,
    /// Where the addresses of new networks come from.
    pub pool: Option<NewPool>,
    /// How many images the nodes pull at once.
    pub pulls: Option<PullBound>,
    /// The registry of images whose names have none.
    pub default_registry: Option<DefaultRegistry>,
    /// The secret that says where snapshots of volumes are kept.
    pub volume_repository: Option<String>,
    /// Whether a manager that joins waits for approval.
    pub approve_managers: Option<bool>,
    /// Whether teams may name only what is theirs.
    pub ownership: Option<Ownership>,
}

/// After how much silence a node is down.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ChangePatience {
    /// For servers.
    pub server: Option<Duration>,
    /// For workstations.
    pub workstation: Option<Duration>,
}

/// Another address pool.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewPool {
    /// Its first address.
    pub base: Ipv4Addr,
    /// How many /16 networks it has.
    pub networks: u16,
}

/// The next leader.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({})))]
#[serde(default)]
pub struct TransferLeader {
    /// A manager's id; null: the follower that is most up to date.
    pub to: Option<MemberId>,
}

/// Who can decrypt the backup: give one of the two.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "recipients": ["age1…"] })))]
#[serde(default)]
pub struct BackUpCluster {
    /// A passphrase.
    pub passphrase: Option<Password>,
    /// Public keys of age.
    pub recipients: Vec<String>,
}

/// How to accept a restored state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({})))]
#[serde(default)]
pub struct ConfirmRestore {
    /// Also if no node has reported which credentials were revoked after the backup.
    pub keep_credentials: bool,
}

/// Whose usage to read.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ReadStats {
    /// A service or task; without one, all.
    pub of: Option<String>,
    /// Go on with new measurements.
    pub follow: bool,
}

/// A job that has been started.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StartedJob {
    /// Its name below `/v1/services`.
    pub job: String,
}

/// Where a volume goes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "to": "node-2" })))]
pub struct MoveVolume {
    /// The node.
    pub to: String,
    /// Also in place of data that the node has under that name.
    #[serde(default)]
    pub replace: bool,
}

/// Where a volume's data is.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "node": "node-2" })))]
pub struct SetVolumeHome {
    /// The node. Services start with whatever it has of the volume, or with an empty one.
    pub node: String,
}

/// The snapshots of a volume.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Snapshots {
    /// Oldest first.
    pub items: Vec<Snapshot>,
}

/// How to back up a volume.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({})))]
#[serde(default)]
pub struct BackUpVolume {
    /// A command whose output is backed up; empty: the files; null: as the volume declares.
    pub hook: Option<String>,
    /// The node whose copy is meant; null: the volume's home.
    pub node: Option<String>,
    /// Why this is done although the node is frozen.
    pub despite_freeze: Option<String>,
}

/// How to restore a volume.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = serde_json::json!({ "snapshot": "latest" })))]
pub struct RestoreVolume {
    /// The beginning of a snapshot's id, or `latest`.
    pub snapshot: String,
    /// A command that reads the dump in the snapshot.
    pub hook: Option<String>,
    /// The node to restore to; null: the volume's home.
    pub node: Option<String>,
    /// Also if the volume has data.
    #[serde(default)]
    pub replace: bool,
    /// Why this is done although the node is frozen.
    pub despite_freeze: Option<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_misspelt_field_is_refused_at_any_depth() {
        let paths = |problems: Vec<Problem>| Vec::from_iter(problems.into_iter().map(|problem| problem.path));
        assert_eq!(paths(read::<MoveVolume>(json!({ "to": "n2", "replce": true })).unwrap_err()), ["replce"]);
        assert_eq!(
            paths(read::<CreateToken>(json!({ "node": { "label": {} } })).unwrap_err()),
            ["node.label"]
        );
        assert_eq!(paths(read::<CreateToken>(json!({ "uses": -1 })).unwrap_err()), ["uses"]);
        let method = |field: &str| {
            read::<SetLoginMethod>(
                json!({ "name": "a", "rules": [], "provider": { "ldap": { field: null } } }),
            )
        };
        assert!(method("authority").is_ok());
        assert_eq!(paths(method("authorty").unwrap_err()), ["provider.ldap.authorty"]);
    }

    #[test]
    fn durations_are_written_as_text() {
        let token: CreateToken = read(json!({ "ttl": "2h" })).unwrap();
        assert_eq!(token.ttl, Some(Duration::from_hours(2)));
    }
}
