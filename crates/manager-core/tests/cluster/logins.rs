//! Logins against a directory of this file: who gets in, as what, and that nobody is asked more often than needed.

use std::time::Duration;

use manager_core::{Event, LoginAnswer, LoginQuestion, LoginRefusal, Proven};
use model::{
    access::{UserChange, identity::Identity},
    cluster::{Object, ObjectKind},
    login::{Directory, LogInRequest, LoginMethodSpec, Password, People, Proof, Provider, Search},
    request::{ErrorCode, Request, Response},
};

use crate::world::{CSR, ONE, World, admin};

pub fn method() -> LoginMethodSpec {
    LoginMethodSpec {
        name: "ldap".into(),
        provider: Provider::Ldap(Box::new(Directory {
            url: "ldaps://ldap.example".into(),
            people: People::At("uid={user},ou=people,dc=example".into()),
            ..Directory::default()
        })),
        rules: ["admin@cn=admins,dc=example", "team:ispyb@cn=mx,dc=example"]
            .map(|rule| rule.parse().expect("a rule"))
            .into(),
        life: Duration::from_secs(3_600),
    }
}

/// The same directory, searched by an account.
pub fn searched() -> LoginMethodSpec {
    let search = Search { base: "dc=example".into(), filter: "(uid={user})".into() };
    let people = People::Found { search, account: "cn=orch,dc=example".into() };
    let directory = Directory { url: "ldaps://ldap.example".into(), people, ..Directory::default() };
    LoginMethodSpec { provider: Provider::Ldap(Box::new(directory)), ..method() }
}

/// Whose password is the name backwards has the groups that the name says.
pub fn directory(question: &LoginQuestion) -> LoginAnswer {
    let Proof::Password { user, password } = &question.proof else { panic!("a password") };
    let right: String = user.chars().rev().collect();
    if user == "down" {
        return Err(LoginRefusal::Unreachable("it is down".into()));
    }
    if password.reveal() != right {
        return Err(LoginRefusal::Wrong("no".into()));
    }
    let groups = match user.as_str() {
        "ann" => vec!["cn=mx,dc=example".to_owned()],
        "root" => vec!["CN=Admins, dc=example".to_owned()],
        _ => vec!["cn=others,dc=example".to_owned()],
    };
    Ok(Proven { user: user.clone(), subject: format!("uid={user}"), groups, once: None })
}

fn world() -> World {
    let mut world = World::new(1);
    world.directory = Some(directory);
    world.admin(Request::put(Object::LoginMethod { spec: Box::new(method()), password: None }));
    world
}

pub fn asked(user: &str, password: &str) -> Request {
    let proof = Proof::Password { user: user.into(), password: Password::new(password) };
    Request::LogIn(Box::new(LogInRequest { method: "ldap".into(), proof, csr: CSR.into() }))
}

fn log_in(world: &mut World, user: &str, password: &str) -> Result<Response, ErrorCode> {
    world.insist(Identity::Anonymous, asked(user, password)).map_err(|error| error.code)
}

fn roles(world: &World, name: &str) -> Vec<String> {
    let user = world.store(ONE).users().iter().find(|user| user.spec.name == name);
    user.map(|user| user.spec.roles.iter().map(ToString::to_string).collect()).unwrap_or_default()
}

#[test]
fn whoever_proves_oneself_is_a_user_with_the_roles_of_its_groups_and_a_certificate() {
    let mut world = world();
    let Ok(Response::Joined { certificate, .. }) = log_in(&mut world, "ann", "nna") else { panic!("let in") };
    assert!(certificate.contains("user ldap:ann"), "{certificate}");
    assert_eq!(roles(&world, "ldap:ann"), ["team:ispyb"]);
    log_in(&mut world, "root", "toor").expect("let in");
    assert_eq!(roles(&world, "ldap:root"), ["admin"]);
    assert_eq!(log_in(&mut world, "eve", "eve"), Err(ErrorCode::Denied), "none of its groups has a role");
    assert_eq!(log_in(&mut world, "ann", "wrong"), Err(ErrorCode::Unauthenticated));
    assert_eq!(log_in(&mut world, "nobody", "wrong"), Err(ErrorCode::Unauthenticated));
    assert_eq!(log_in(&mut world, "down", "nwod"), Err(ErrorCode::Conflict));
    assert_eq!(log_in(&mut world, "ann", ""), Err(ErrorCode::Invalid));
    assert_eq!(log_in(&mut world, "a)(uid=*", "x"), Err(ErrorCode::Invalid));
    assert_eq!(world.store(ONE).users().len(), 2);
}

#[test]
fn a_login_without_any_role_ends_the_roles_of_the_one_before_and_nobodys_being_disabled() {
    let mut world = world();
    log_in(&mut world, "root", "toor").expect("let in");
    log_in(&mut world, "ann", "nna").expect("let in");
    let change = UserChange { disabled: Some(true), ..UserChange::default() };
    world.admin(Request::UpdateUser { user: "ldap:Ann".into(), change });
    world.directory = Some(|question| directory(question).map(|it| Proven { groups: Vec::new(), ..it }));
    assert_eq!(log_in(&mut world, "ann", "nna"), Err(ErrorCode::Denied));
    assert_eq!(log_in(&mut world, "root", "toor"), Err(ErrorCode::Denied));
    world.until("root is no admin any more", |world| roles(world, "ldap:root").is_empty());
    assert!(world.store(ONE).resolve_user("ldap:ann").is_ok_and(|ann| ann.disabled));
}

#[test]
fn an_entry_that_moves_in_the_directory_leaves_no_user_behind_and_stays_disabled() {
    let mut world = world();
    log_in(&mut world, "root", "toor").expect("let in");
    log_in(&mut world, "ann", "nna").expect("let in");
    let before = world.store(ONE).resolve_user("ldap:ann").expect("known").identity();
    world.directory =
        Some(|question| directory(question).map(|it| Proven { subject: it.subject + ",ou=mx", ..it }));
    log_in(&mut world, "ann", "nna").expect("let in from her new place");
    assert!(world.insist(before, Request::ListServices).is_err(), "it may have been somebody else");

    let change = UserChange { disabled: Some(true), ..UserChange::default() };
    world.admin(Request::UpdateUser { user: "ldap:ann".into(), change });
    world.directory = Some(directory);
    let refusal = world.insist(Identity::Anonymous, asked("ann", "nna")).expect_err("kept out");
    assert!(refusal.message.as_str().contains("is disabled"), "{refusal}");

    world.directory = Some(|question| {
        directory(question).map(|it| Proven { subject: it.subject + ",ou=left", groups: Vec::new(), ..it })
    });
    assert_eq!(log_in(&mut world, "root", "toor"), Err(ErrorCode::Denied));
    world.until("root is no admin any more", |world| roles(world, "ldap:root").is_empty());
}

#[test]
fn logins_that_wait_for_a_slow_directory_are_no_failures() {
    let mut world = world();
    world.directory = None;
    let handles = [1, 2, 3, 4].map(|id| world.ask(ONE, Identity::Anonymous, Some(id), asked("ann", "nna")));
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.proofs.len(), 3, "they may all be wrong");
    let refusal = world.answer(handles[3]).and_then(|answer| answer.as_ref().err()).expect("refused");
    assert_eq!(refusal.code, ErrorCode::Unavailable, "clients ask again: {refusal}");
}

#[test]
fn somebody_who_is_not_logged_in_can_be_kept_out_and_let_in_again() {
    let mut world = world();
    let set = |user: &str, disabled| {
        let change = UserChange { disabled: Some(disabled), ..UserChange::default() };
        Request::UpdateUser { user: user.into(), change }
    };
    for wrong in [set("ldap:ann", false), set("other:ann", true), set("ann", true)] {
        assert_eq!(world.insist(admin(), wrong).expect_err("nobody").code, ErrorCode::NotFound);
    }
    world.admin(set("ldap:Ann", true));
    log_in(&mut world, "root", "toor").expect("let in");
    assert_eq!(log_in(&mut world, "ann", "nna"), Err(ErrorCode::Unauthenticated));
    world.admin(set("ldap:ann", false));
    log_in(&mut world, "ann", "nna").expect("let in");
    assert_eq!(roles(&world, "ldap:ann"), ["team:ispyb"]);
}

#[test]
fn a_name_that_failed_is_not_asked_about_for_a_while() {
    let mut world = world();
    for _ in 0..3 {
        assert_eq!(log_in(&mut world, "ann", "wrong"), Err(ErrorCode::Unauthenticated));
    }
    let asked = world.proofs.len();
    assert_eq!(log_in(&mut world, "ann", "nna"), Err(ErrorCode::Exhausted));
    assert_eq!(log_in(&mut world, "ANN", "nna"), Err(ErrorCode::Exhausted));
    assert_eq!(world.proofs.len(), asked);
    log_in(&mut world, "root", "toor").expect("somebody else");
}

#[test]
fn a_certificate_of_a_login_is_not_renewed_and_ends_with_its_method() {
    let mut world = world();
    log_in(&mut world, "ann", "nna").expect("let in");
    let ann = world.store(ONE).users()[0].identity();
    let renew = Request::RenewCertificate { csr: CSR.into(), key: None };
    assert_eq!(world.insist(ann.clone(), renew).map_err(|error| error.code).err(), Some(ErrorCode::Conflict));
    let certify = Request::CertifyUser { user: "ldap:ann".into(), csr: CSR.into() };
    assert!(world.insist(admin(), certify).is_err());
    world.insist(ann.clone(), Request::ListServices).expect("known");
    world.admin(Request::delete(ObjectKind::LoginMethod, "ldap"));
    let gone = world.insist(ann, Request::ListServices).map_err(|error| error.code);
    assert_eq!(gone.err(), Some(ErrorCode::Unauthenticated));
}

#[test]
fn a_request_id_of_somebody_elses_login_makes_nobody_that_person() {
    let mut world = world();
    for _ in 0..2 {
        let root = world.insist_as(Identity::Anonymous, 7, asked("root", "toor"));
        assert!(matches!(root, Ok(Response::Joined { .. })), "a retry is another certificate: {root:?}");
    }
    let ann = world.insist_as(Identity::Anonymous, 7, asked("ann", "nna"));
    assert_eq!(ann.map_err(|error| error.code).err(), Some(ErrorCode::Conflict));
}

#[test]
fn a_login_is_on_record_also_when_nobody_waits_for_the_answer() {
    let mut world = world();
    for password in ["wrong", "nna"] {
        let before = world.store(ONE).audit_after(0).count();
        let handle = world.ask(ONE, Identity::Anonymous, None, asked("ann", password));
        world.feed(ONE, Event::Cancel { handle });
        world.run_for(Duration::from_secs(1));
        let mut records = world.store(ONE).audit_after(0).skip(before);
        assert!(records.any(|record| record.name.contains("ann")), "{password}");
    }
    assert_eq!(world.proofs.len(), 2);
}

#[test]
fn only_admins_read_why_a_directory_could_not_judge() {
    let mut world = world();
    log_in(&mut world, "ann", "nna").expect("let in");
    log_in(&mut world, "down", "nwod").expect_err("it is down");
    let ann = world.store(ONE).resolve_user("ldap:ann").expect("known");
    let ann = Identity::User { id: ann.id, name: ann.spec.name.clone() };
    let is_told = |who| {
        format!("{:?}", world.insist(who, Request::List(ObjectKind::LoginMethod)).unwrap())
            .contains("is down")
    };
    assert_eq!([admin(), ann].map(is_told), [true, false]);
}

#[test]
fn attempts_of_one_login_are_judged_once() {
    let mut world = world();
    world.directory = None;
    let one = world.ask(ONE, Identity::Anonymous, Some(7), asked("ann", "wrong"));
    let two = world.ask(ONE, Identity::Anonymous, Some(7), asked("ann", "wrong"));
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.proofs.len(), 1);
    assert!(world.answer(one).is_none() && world.answer(two).is_none());
}
