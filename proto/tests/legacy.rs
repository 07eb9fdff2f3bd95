//! Log entries that version 0.2 wrote, one per line, decode to the current commands.

use model::{
    access::{UserRole, binding::BindingSpec, issuer::IssuerSpec},
    cluster::Object,
    command::{Command, Entry},
    id::{Generation, UserId},
    login::LogIn,
    node::freeze::{FreezeSpec, Window},
    policy::PolicySpec,
    registry::RegistrySpec,
    time::ClusterTime,
};
use proto::codec::{Message, encode};

const WRITTEN: &str = include_str!("data/objects-0.2.txt");

/// The bytes of the entry with this name.
fn written(name: &str) -> Vec<u8> {
    let start = format!("entry {name} ");
    let line = WRITTEN.lines().find_map(|line| line.strip_prefix(&start)).expect("it was written");
    let digits = line.as_bytes().chunks(2).map(|digits| std::str::from_utf8(digits).expect("ASCII"));
    digits.map(|digits| u8::from_str_radix(digits, 16).expect("hexadecimal")).collect()
}

/// Checks the commands that set and remove an object.
fn are_read(object: &Object, expected: Option<Generation>, (set, remove): (&str, &str)) {
    let kind = object.kind();
    let command = |name: &str| Entry::from_bytes(&written(name)).expect("read").command;
    assert_eq!(command(set), Command::Put { object: object.clone(), expected });
    assert_eq!(command(remove), Command::delete(kind, object.name()));
}

#[test]
fn every_line_is_read() {
    for line in WRITTEN.lines() {
        let name = line.split(' ').nth(1).expect("a name");
        Entry::from_bytes(&written(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

#[test]
fn freezes() {
    let spec = FreezeSpec {
        name: "beam".into(),
        nodes: [("line".to_owned(), "id23".to_owned())].into(),
        windows: vec![Window { from: ClusterTime(1), until: ClusterTime(2) }],
        reason: "run 4".into(),
    };
    are_read(&Object::Freeze(spec), None, ("SetFreeze", "RemoveFreeze"));
}

#[test]
fn policies() {
    let spec = PolicySpec { name: "images".into(), contact: "ann".into(), ..PolicySpec::default() };
    let names = ("SetPolicy", "RemovePolicy");
    are_read(&Object::Policy(Box::new(spec)), Some(Generation(4)), names);
}

#[test]
fn issuers() {
    let (name, url) = ("gitlab".into(), "https://gitlab.example".into());
    let spec = IssuerSpec { name, url, ..IssuerSpec::default() };
    are_read(&Object::Issuer(Box::new(spec)), None, ("SetIssuer", "RemoveIssuer"));
}

#[test]
fn deploy_bindings() {
    let (name, service, issuer) = ("main".into(), "web".into(), "gitlab".into());
    let spec = BindingSpec { name, service, issuer, project_id: 7, ..BindingSpec::default() };
    let names = ("CreateBinding", "RemoveBinding");
    are_read(&Object::DeployBinding(Box::new(spec)), None, names);
}

#[test]
fn registries() {
    let spec = RegistrySpec { host: "reg.example".into(), plain_http: true, ..RegistrySpec::default() };
    are_read(&Object::Registry(Box::new(spec)), None, ("SetRegistry", "RemoveRegistry"));
}

#[test]
fn a_login_is_written_as_when_its_fields_lay_in_the_command() {
    #[derive(serde::Serialize)]
    #[serde(rename_all = "kebab-case")]
    enum Old {
        LogIn {
            id: UserId,
            method: &'static str,
            set: ClusterTime,
            subject: &'static str,
            name: &'static str,
            roles: Vec<UserRole>,
            serial: u64,
        },
    }
    let (id, set, roles) = (UserId(7), ClusterTime(1), vec![UserRole::Viewer]);
    let (method, subject, name, serial) = ("ldap", "uid=ann", "ldap:ann", 3);
    let old = encode(&Old::LogIn { id, method, set, subject, name, roles: roles.clone(), serial });
    let [method, subject, name] = [method, subject, name].map(str::to_owned);
    let login = LogIn { id, method, set, subject, name, roles, serial };
    assert_eq!(old, encode(&Command::LogIn(Box::new(login))));
}
