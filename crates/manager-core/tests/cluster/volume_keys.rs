//! Which repository passwords a node gets.

use model::{
    access::identity::Identity,
    cluster::sealed::Clear,
    exec::{Exec, Work},
    request::{ExecEnd, Request},
    service::item::ItemKind,
    volume::{DataTask, DataWork, repository::RootSecret},
};

use crate::{
    volume_plans,
    world::{ONE, World, admin},
};

const SECRET: &str =
    "# RESTIC_PASSWORD=swordfish\nRESTIC_REPOSITORY=/nas\nexport RESTIC_PASSWORD='swordfish'\n";
/// `printf volume-data | openssl dgst -sha256 -hmac swordfish`
const OF_VOLUME: &str = "3e544af419610cdc687df014cf5be9f78929689216ef96173ae80f7ff42ed911";
/// `printf nodes | openssl dgst -sha256 -hmac swordfish`
const OF_NODES: &str = "7b22baaa9307d62cbff724b72dff7ba31597dbcadac46f0768aae6f35b922a91";

fn set_secret(world: &mut World, value: &str) {
    let (kind, name, value) = (ItemKind::Secret, "snapshots".into(), Clear::new(value.to_owned()));
    world.admin(Request::UpdateItem { kind, name, value, same: false, except: Vec::new() });
}

/// Runs an action, and returns all the variables that the node gets for the work that follows.
fn sent(world: &mut World, task: &DataTask, action: impl FnOnce(&mut World)) -> String {
    world.agents.values_mut().for_each(|agent| agent.data_work.clear());
    action(world);
    let work = |world: &World| {
        world.agents.values().flat_map(|agent| &agent.data_work).find(|work| work.task == *task).cloned()
    };
    world.until("the node gets its work", |world| work(world).is_some());
    let order = work(world).and_then(|work| work.order).expect("an order");
    String::from_utf8([order.repository.reveal(), order.target.reveal()].concat()).expect("text")
}

fn request(world: &mut World, task: DataTask) -> String {
    let work = Work::Data(Box::new(DataWork { task: task.clone(), ..DataWork::default() }));
    let request = Request::Exec { of: "data".into(), exec: Box::new(Exec { work, ..Exec::default() }) };
    sent(world, &task, |world| drop(world.admin(request)))
}

fn end(world: &mut World, task: &DataTask, done: bool) {
    let node = world.agents.keys().next().copied().filter(|_| *task == DataTask::List);
    let end = ExecEnd {
        volume: true,
        node,
        done,
        outcome: "ended".into(),
        ..ExecEnd::new(admin(), task.verb(), "data")
    };
    world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end))).expect("noted");
}

#[test]
fn a_node_that_backs_up_gets_the_password_of_that_volume_only() {
    let mut world = volume_plans::world(1);
    set_secret(&mut world, SECRET);
    let sent = request(&mut world, DataTask::Backup);
    assert!(sent.contains("'/nas/volume-data'") && sent.contains(OF_VOLUME), "{sent}");
    assert!(!sent.contains("swordfish") && !sent.contains(OF_NODES), "{sent}");
}

#[test]
fn the_admins_password_stays_on_the_managers_once_the_root_has_the_nodes_key() {
    let mut world = volume_plans::world(2);
    set_secret(&mut world, SECRET);
    for is_added in [false, true] {
        assert!(request(&mut world, DataTask::List).contains("swordfish"), "only it opens old snapshots");
        let added = sent(&mut world, &DataTask::AddKey, |world| end(world, &DataTask::List, true));
        assert!(added.contains(OF_NODES), "{added}");
        end(&mut world, &DataTask::AddKey, is_added);
    }
    set_secret(&mut world, &format!("{SECRET}AWS_ACCESS_KEY_ID=another\n"));
    for task in [DataTask::List, DataTask::Restore { snapshot: "latest".into(), replace: true }] {
        let sent = request(&mut world, task);
        assert!(sent.contains(OF_NODES) && sent.contains(OF_VOLUME) && !sent.contains("swordfish"), "{sent}");
    }
}

#[test]
fn a_volumes_repository_lies_below_the_root_on_every_back_end() {
    for (root, expected) in [
        ("rest:https://nas/orch/", "rest:https://nas/orch/volume-db"),
        ("s3:nas/bucket", "s3:nas/bucket/volume-db"),
        ("sftp:nas:", "sftp:nas:volume-db"),
        ("b2:bucket", "b2:bucket:volume-db"),
        ("azure:container:/", "azure:container:/volume-db"),
    ] {
        let secret = Clear::new(format!("RESTIC_REPOSITORY={root}"));
        let own = RootSecret::new(&secret).expect("text").of_volume("db");
        assert_eq!(own.reveal(), format!("RESTIC_REPOSITORY='{expected}'\n").as_bytes());
    }
}
