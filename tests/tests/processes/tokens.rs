//! Join tokens that must not admit anybody.

use std::path::Path;
use std::process::{Command, Stdio};

use tests::binaries::Binaries;
use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, Plan};
use tests::command::{finish, finish_with};

use super::PATIENCE;

struct Door {
    cluster: Cluster,
    place: tempfile::TempDir,
}

impl Door {
    fn open() -> Door {
        let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
        Door { cluster, place: tempfile::tempdir().expect("a directory") }
    }

    fn join(&self, program: &Path, dir: &str, token: &str) -> Said {
        let dir = self.place.path().join(dir);
        let mut join = Command::new(program);
        join.args(["join", "--manager", &self.cluster.address(0), "--token", token, "--dir"]).arg(&dir);
        finish(&mut join).expect("it ends").into()
    }

    fn agent(&self, dir: &str, token: &str) -> Said {
        self.join(&Binaries::get().expect("programs").agent, dir, token)
    }

    fn nodes(&self) -> usize {
        self.cluster.ctl().json(&["node", "ls"]).expect("a list").as_array().expect("a list").len()
    }
}

#[test]
fn token_admits_once_and_not_in_another_role() {
    let door = Door::open();
    let token = door.cluster.token("agent", 1).expect("a token");
    let wrong = door.join(&Binaries::get().expect("programs").manager, "as-manager", &token);
    assert_ne!(wrong.code, 0);
    assert!(wrong.err.contains("admits"), "it says what the token is for: {}", wrong.err);
    let first = door.agent("first", &token);
    assert_eq!(first.code, 0, "{first:?}");
    let second = door.agent("second", &token);
    assert_ne!(second.code, 0);
    assert!(second.err.contains("is not accepted: it is used up"), "{}", second.err);
    let twice = door.agent("first", &token);
    assert!(twice.code != 0 && twice.err.contains("already"), "{}", twice.err);
    assert!(twice.err.contains("orch-agent run"), "it need not leave: {}", twice.err);
    assert_eq!(door.nodes(), 1);
}

#[test]
fn token_comes_from_standard_input_and_an_argument_costs_a_warning() {
    let door = Door::open();
    let token = door.cluster.token("agent", 2).expect("a token");
    let mut join = Command::new(&Binaries::get().expect("programs").agent);
    join.args(["join", "--manager", &door.cluster.address(0), "--token-file", "-", "--dir"]);
    join.arg(door.place.path().join("quiet"));
    let quiet: Said = finish_with(&mut join, &format!("{token}\n")).expect("it ends").into();
    assert!(quiet.code == 0 && !quiet.err.contains("--token-file"), "{quiet:?}");
    let told = door.agent("told", &token);
    assert!(told.code == 0 && told.err.contains("--token-file"), "{told:?}");
    assert_eq!(door.nodes(), 2);
}

#[test]
fn init_shows_a_nodes_token_and_no_managers() {
    let place = tempfile::tempdir().expect("a directory");
    let mut init = Command::new(&Binaries::get().expect("programs").manager);
    init.args(["init", "--address", "127.0.0.1:1", "--dir"]).arg(place.path().join("data"));
    init.arg("--context-out").arg(place.path().join("context.toml"));
    let said: Said = finish(&mut init).expect("it ends").into();
    assert_eq!(said.code, 0, "{said:?}");
    assert!(said.out.contains("ORCHJ1-agent-") && !said.out.contains("ORCHJ1-manager-"), "{}", said.out);
}

#[test]
fn output_that_cannot_be_written_stops_no_command_half_way_and_is_no_success() {
    let (programs, place) = (Binaries::get().expect("programs"), tempfile::tempdir().expect("a directory"));
    let full = || Stdio::from(std::fs::File::create("/dev/full").expect("a device"));
    let code =
        |run: &mut Command, out: Stdio| run.stdout(out).stderr(full()).status().expect("it ends").code();
    let config = place.path().join("config.toml");
    let init = |dir: &str, out| {
        let mut init = Command::new(&programs.manager);
        init.args(["init", "--name", "m", "--address", "127.0.0.1:1", "--dir"]).arg(place.path().join(dir));
        code(init.env("ORCH_CONFIG", &config), out)
    };
    assert_eq!(init("first", full()), Some(1));
    // This one says that it renames the first one's context before it writes its own.
    let (_, closed) = std::io::pipe().expect("a pipe");
    assert_eq!(init("second", closed.into()), Some(141));
    let contexts = std::fs::read_to_string(&config).expect("contexts");
    assert_eq!(contexts.lines().filter(|line| line.starts_with("cluster = ")).count(), 2);
    assert_eq!(code(Command::new(&programs.agent).arg("version"), full()), Some(1));
}

#[test]
fn token_with_one_wrong_letter_is_refused_before_anything_is_sent() {
    let door = Door::open();
    let token = door.cluster.token("agent", 1).expect("a token");
    let mut letters: Vec<char> = token.chars().collect();
    let at = letters.len() / 2;
    letters[at] = if letters[at] == '0' { '1' } else { '0' };
    let said = door.agent("wrong", &letters.into_iter().collect::<String>());
    assert_ne!(said.code, 0);
    assert!(said.err.contains("token"), "{}", said.err);
    assert_eq!(door.nodes(), 0);
    assert_eq!(door.agent("right", &token).code, 0, "the attempt did not use the token up");
}

#[test]
fn expired_and_revoked_tokens_are_refused() {
    let door = Door::open();
    let ctl = door.cluster.ctl();
    let short = ctl.ok(&["token", "create", "--quiet", "--ttl", "1s"]).expect("a token");
    let revoked = ctl.ok(&["token", "create", "--quiet", "--uses", "7"]).expect("a token");
    let list = ctl.json(&["token", "ls"]).expect("a list");
    let id = list
        .as_array()
        .expect("a list")
        .iter()
        .find(|token| token["uses_left"] == 7)
        .expect("the token")["id"]
        .as_str()
        .expect("an id")
        .to_owned();
    ctl.ok(&["token", "revoke", &id]).expect("revoked");
    let said = door.agent("revoked", &revoked);
    assert_ne!(said.code, 0, "{said:?}");
    assert!(said.err.contains("not accepted"), "{}", said.err);
    // Of the agent tokens with one use only the one of init is left when the short one has ended.
    let left = |list: &serde_json::Value| {
        let tokens = list.as_array().into_iter().flatten();
        tokens.filter(|token| token["role"] == "agent" && token["uses_left"] == 1).count()
    };
    let ended = door.cluster.ask("the token to expire", PATIENCE, || {
        (left(&ctl.json(&["token", "ls"]).ok()?) == 1).then_some(())
    });
    ended.expect("expired tokens are cleared away");
    let said = door.agent("expired", &short);
    assert_ne!(said.code, 0);
    assert!(said.err.contains("expired") || said.err.contains("not accepted"), "{}", said.err);
    assert_eq!(door.nodes(), 0);
}

#[test]
fn token_of_another_cluster_does_not_talk_to_this_one() {
    let door = Door::open();
    let other = Cluster::start(Plan::loopback(1)).expect("another cluster");
    let token = other.token("agent", 1).expect("a token");
    let said = door.agent("stranger", &token);
    assert_ne!(said.code, 0);
    let told = said.err.to_lowercase();
    assert!(
        told.contains("authority") || told.contains("certificate") || told.contains("fingerprint"),
        "{told}"
    );
    assert_eq!(door.nodes(), 0);
}

#[test]
fn stranger_with_a_certificate_of_another_authority_is_denied() {
    let door = Door::open();
    let other = Cluster::start(Plan::loopback(1)).expect("another cluster");
    let file = door.place.path().join("stranger.toml");
    std::fs::copy(other.ctl().config(), &file).expect("copied");
    tests::cluster::boot::set_managers(&file, &[door.cluster.address(0)]).expect("a context");
    let said = door.cluster.ctl().with_config(file).say(&["service", "ls"]);
    assert_eq!(said.code, 4, "denied: {said:?}");
}

#[test]
fn machine_that_joined_anew_is_exported_once() {
    let door = Door::open();
    let token = door.cluster.token("agent", 2).expect("a token");
    for dir in ["first", "reinstalled"] {
        assert_eq!(door.agent(dir, &token).code, 0);
    }
    let ctl = door.cluster.ctl();
    let export = ctl.ok(&["get", "nodes", "-o", "yaml"]).expect("declarations");
    let compared = ctl.say_to(&["diff", "-f", "-"], &export);
    assert_eq!((compared.code, door.nodes()), (0, 2), "{compared:?}");
}
