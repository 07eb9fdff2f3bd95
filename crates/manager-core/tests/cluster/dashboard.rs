//! Dashboard sessions and login tokens in the replicated state.

use model::{
    access::{
        dashboard::{LOGIN_TOKEN_TTL, MAX_PER_IDENTITY, SessionChange},
        deployer::TokenDigest,
        identity::Identity,
    },
    request::Request,
};

use crate::{users, world::World};

const TOKEN: TokenDigest = TokenDigest([100; 32]);
const SESSION: TokenDigest = TokenDigest([101; 32]);
const REDEEM: SessionChange = SessionChange::Open { session: SESSION, token: Some(TOKEN) };

fn change(world: &mut World, who: &Identity, change: SessionChange) -> bool {
    world.insist(who.clone(), Request::ChangeSession(change)).is_ok()
}

fn is_open(world: &mut World, who: &Identity, session: TokenDigest) -> bool {
    world.insist(who.clone(), Request::CheckSession(session)).is_ok()
}

#[test]
fn a_login_token_opens_one_session_of_its_own_user_and_expires() {
    let mut world = World::new(1);
    let [ann, eve] = ["ann", "eve"].map(|name| users::create(&mut world, name, &["viewer"]));
    assert!(change(&mut world, &ann, SessionChange::CreateToken(TOKEN)));
    assert!(!is_open(&mut world, &ann, TOKEN), "a token is no session");
    assert_eq!([&eve, &ann, &ann].map(|who| change(&mut world, who, REDEEM)), [false, true, false]);
    assert_eq!([&eve, &ann].map(|who| is_open(&mut world, who, SESSION)), [false, true]);

    assert!(change(&mut world, &ann, SessionChange::CreateToken(TOKEN)));
    world.run_for(LOGIN_TOKEN_TTL);
    assert!(!change(&mut world, &ann, REDEEM), "the token has expired");
}

#[test]
fn a_user_with_too_many_sessions_loses_only_its_own_oldest() {
    let mut world = World::new(2);
    let [ann, eve] = ["ann", "eve"].map(|name| users::create(&mut world, name, &["viewer"]));
    assert!(change(&mut world, &ann, SessionChange::Open { session: SESSION, token: None }));
    let sessions = Vec::from_iter((0..).take(MAX_PER_IDENTITY + 1).map(|byte| TokenDigest([byte; 32])));
    for session in &sessions {
        assert!(change(&mut world, &eve, SessionChange::Open { session: *session, token: None }));
    }
    assert_eq!([0, 1].map(|position| is_open(&mut world, &eve, sessions[position])), [false, true]);
    assert!(is_open(&mut world, &ann, SESSION));
}
