//! Each request has a path in the HTTP API, or a stated reason why it has none.

use std::{collections::BTreeSet, fs, path::Path};

use model::request::Request;
use serde::{
    Deserialize as _, Deserializer,
    de::{Error as _, Visitor, value::Error},
    forward_to_deserialize_any,
};

use super::description::tests::methods;

/// The request, and a method and path that make it.
const PATHS: &[(&str, &str, &str)] = &[
    ("CreateService", "put", "/services/{name}"),
    ("UpdateService", "put", "/services/{name}"),
    ("Preview", "put", "/services/{name}"),
    ("ScaleServices", "post", "/services/{name}/scale"),
    ("SetMaintenance", "post", "/services/{name}/maintenance"),
    ("ReturnTo", "post", "/services/{name}/rollback"),
    ("Deploy", "post", "/services/{name}/deploy"),
    ("SteerRollout", "post", "/services/{name}/promote"),
    ("RemoveService", "delete", "/services/{name}"),
    ("Stack", "put", "/stacks/{name}"),
    ("GetStacks", "get", "/stacks"),
    ("UpdateNode", "put", "/nodes/{name}"),
    ("RemoveNode", "delete", "/nodes/{name}"),
    ("CreateToken", "post", "/tokens"),
    ("RevokeToken", "delete", "/tokens/{name}"),
    ("SetSettings", "patch", "/settings"),
    ("TransferLeader", "post", "/leader/transfer"),
    ("RemoveMember", "delete", "/managers/{name}"),
    ("Put", "put", "/policies/{name}"),
    ("MoveVolume", "post", "/volumes/{name}/move"),
    ("SetVolumeHome", "put", "/volumes/{name}/home"),
    ("Delete", "delete", "/policies/{name}"),
    ("SuspendCron", "post", "/crons/{name}/suspend"),
    ("RunCron", "post", "/crons/{name}/run"),
    ("Rebalance", "post", "/rebalance"),
    ("RenewCertificate", "post", "/certificates"),
    ("RotateAuthority", "post", "/authority/rotate"),
    ("FinishRotation", "post", "/authority/finish"),
    ("RevokeInitCertificate", "post", "/authority/revoke-init"),
    ("UpdateUser", "put", "/users/{name}"),
    ("CertifyUser", "post", "/users/{name}/certificates"),
    ("UpdateItem", "put", "/secrets/{name}"),
    ("RotateKey", "post", "/keys/rotate"),
    ("Backup", "post", "/backups"),
    ("ConfirmRestore", "post", "/restore/confirm"),
    ("Exchange", "post", "/session"),
    ("JudgeJoiner", "post", "/joiners/{name}/approve"),
    ("ListServices", "get", "/services"),
    ("GetService", "get", "/services/{name}"),
    ("ListTasks", "get", "/tasks"),
    ("List", "get", "/policies"),
    ("CheckPolicies", "get", "/policy-check"),
    ("GetEndpoints", "get", "/services/{name}/endpoints"),
    ("ListNodes", "get", "/nodes"),
    ("GetNode", "get", "/nodes/{name}/why"),
    ("ListMembers", "get", "/managers"),
    ("ListTokens", "get", "/tokens"),
    ("GetStatus", "get", "/status"),
    ("GetTraffic", "get", "/traffic"),
    ("Explain", "get", "/services/{name}/why"),
    ("Watch", "get", "/events"),
    ("Logs", "get", "/services/{name}/logs"),
    ("Stats", "get", "/stats"),
    ("Exec", "get", "/services/{name}/exec"),
    ("Whoami", "get", "/session"),
    ("CanI", "get", "/can-i"),
    ("GetAudit", "get", "/audit"),
    ("GetItem", "get", "/configs/{name}"),
    ("GetKeys", "get", "/keys"),
    ("ListLogins", "get", "/session"),
    ("ListJoiners", "get", "/joiners"),
    ("GetAuthority", "get", "/authority"),
];

const WITHOUT_PATH: &[(&str, &str)] = &[
    ("Join", "orch-agent and orch-manager join; the key is made on their machine"),
    ("Reenrol", "an agent renews its own expired certificate"),
    ("ReplaceMember", "only a manager asks it, about itself"),
    ("UpdateMember", "only a manager asks it, about itself"),
    ("NoteRefusal", "managers write audit records with it"),
    ("NoteExec", "managers write audit records with it"),
    ("LogIn", "people log in with orchctl or the dashboard; programs use certificates and tokens"),
    ("ChangeSession", "the dashboard's own login and logout"),
    ("CheckSession", "a manager checks a dashboard session with it"),
    ("RollbackService", "POST /services/{name}/rollback does the same, through ReturnTo"),
    ("GetNetwork", "GET /networks/{name} gives the same object, through List"),
];

/// Learns the variants of an enum from its `Deserialize`.
struct Variants<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for Variants<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("only the variants are wanted"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

/// The words in the sources below a folder, with `::` as part of a word.
fn words_in(folder: &Path) -> BTreeSet<String> {
    let of_entry = |entry: std::io::Result<fs::DirEntry>| {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            return words_in(&path);
        }
        let text = fs::read_to_string(path).expect("a source");
        text.split(|letter: char| !letter.is_alphanumeric() && letter != ':').map(str::to_owned).collect()
    };
    fs::read_dir(folder).expect("a folder").flat_map(of_entry).collect()
}

#[test]
fn each_request_has_a_path_or_a_reason() {
    let mut variants: &[&str] = &[];
    assert!(Request::deserialize(Variants(&mut variants)).is_err());
    let all: BTreeSet<String> = variants.iter().map(|variant| variant.replace('-', "")).collect();
    let listed = PATHS.iter().map(|row| row.0).chain(WITHOUT_PATH.iter().map(|row| row.0));
    assert_eq!(listed.map(str::to_lowercase).collect::<BTreeSet<_>>(), all);

    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let words = &words_in(&sources.join("rest")) | &words_in(&sources.join("http"));
    for (request, method, path) in PATHS {
        assert!(methods(&format!("/v1{path}")).contains(*method), "{method} {path} is not described");
        let spellings = [request.to_string(), request.to_lowercase()];
        let mut names =
            spellings.iter().flat_map(|name| [format!("Request::{name}"), format!("Question::{name}")]);
        assert!(names.any(|name| words.contains(&name)), "no handler makes {request}");
    }
}
