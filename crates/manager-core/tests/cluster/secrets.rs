//! Secrets and configs: sealed wherever they lie, told to whom they are for, and their keys.

use std::time::Duration;

use model::{
    cluster::{
        Object, ObjectKind,
        sealed::{Clear, KeyId},
    },
    command::Answer,
    id::{NodeId, TaskId},
    node::{
        NodeClass,
        freeze::{FreezeSpec, Window},
        session::{AgentMessage, FileAnswer},
    },
    request::{ApiError, ErrorCode, KeysView, NodeChange, Request, Response},
    service::{
        ServiceSpec,
        item::{FileMount, ItemKind, ItemSpec},
    },
    status::ReasonCode,
    time::ClusterTime,
    traffic::route::{HttpPort, IngressPort, PortTls},
};

use crate::world::{ONE, TWO, World, admin, spec, told};

const VALUE: &str = "canary-hunter2";

fn item(kind: ItemKind, name: &str, template: bool) -> ItemSpec {
    ItemSpec { kind, name: name.into(), labels: [].into(), template }
}

fn create(world: &mut World, name: &str, value: &str) {
    let spec = item(ItemKind::Secret, name, false);
    world.admin(Request::put(Object::Item { spec, value: Clear::new(value.as_bytes().to_vec()) }));
}

fn update(world: &mut World, name: &str, value: &str) -> (u64, Vec<String>) {
    let value = Clear::new(value.as_bytes().to_vec());
    match world.admin(Request::UpdateItem {
        kind: ItemKind::Secret,
        name: name.into(),
        value,
        same: false,
        except: Vec::new(),
    }) {
        Response::Changed { answer: Answer::Item { version, services }, .. } => (version, services),
        other => panic!("{other:?}"),
    }
}

fn mounting(secrets: &[&str]) -> ServiceSpec {
    let mut spec = spec("web", 1);
    let mount = |name: &&str| FileMount { name: (*name).into(), ..FileMount::default() };
    spec.template.container.secrets = secrets.iter().map(mount).collect();
    spec
}

fn declare(world: &mut World, spec: ServiceSpec) -> Result<Response, ApiError> {
    world.insist(admin(), Request::CreateService(spec.into()))
}

fn mounted(world: &World) -> Vec<Option<u64>> {
    let leader = world.leader().expect("a leader");
    let service = world.store(leader).service_by_name("web").expect("it is declared");
    service.spec.template.container.secrets.iter().map(|mount| mount.version).collect()
}

/// What a node is told when it asks for a task's files.
fn ask(world: &mut World, node: NodeId, task: TaskId) -> Vec<FileAnswer> {
    world.agents.get_mut(&node).expect("an agent").files.clear();
    world.say(node, AgentMessage::FileWish { task });
    world.run_for(Duration::from_millis(50));
    world.agents[&node].files.iter().filter(|(of, _)| *of == task).map(|(_, answer)| answer.clone()).collect()
}

fn values(answers: &[FileAnswer]) -> Vec<String> {
    let files = answers.iter().flat_map(|answer| match answer {
        FileAnswer::Some { files, .. } => files.clone(),
        other => panic!("{other:?}"),
    });
    files.map(|file| String::from_utf8(file.value.reveal().to_vec()).expect("text")).collect()
}

fn task_of(world: &mut World, node: NodeId) -> TaskId {
    world.until("a task", |world| !world.agents[&node].held.is_empty());
    *world.agents[&node].held.keys().next_back().expect("just looked")
}

fn keys(world: &mut World) -> KeysView {
    match world.insist(admin(), Request::GetKeys) {
        Ok(Response::Keys(keys)) => keys,
        other => panic!("{other:?}"),
    }
}

fn settled(world: &World, id: u64) -> bool {
    world.running().all(|(member, manager)| {
        let keys = manager.store().data_keys().cloned().unwrap_or_default();
        let ring = &world.hosts[&member].config.keyring;
        keys.active == KeyId(id) && keys.known.len() == 1 && ring.iter().map(|(id, _)| id.0).eq([id])
    })
}

#[test]
fn a_value_lies_sealed_on_every_disk_and_crosses_no_wire_between_managers_in_clear() {
    let mut world = World::of_three(71);
    create(&mut world, "db", VALUE);
    world.run_for(Duration::from_secs(1));
    let finds = |bytes: &[u8]| bytes.windows(VALUE.len()).any(|window| window == VALUE.as_bytes());
    assert!(!world.wire.iter().any(|bytes| finds(bytes)));
    for host in world.hosts.values() {
        let disk = host.disk.recovered();
        assert!(disk.entries.iter().all(|entry| !finds(&entry.payload)));
        assert!(disk.snapshot.iter().all(|snapshot| !finds(&snapshot.bytes)));
        let state = proto::codec::encode(host.manager.as_ref().expect("runs").store());
        assert!(!finds(&state) && !format!("{state:?}").contains(VALUE));
    }
}

#[test]
fn a_node_is_told_what_its_own_tasks_mount_and_nothing_else() {
    let mut world = World::new(72);
    let (one, other) = (world.join_node(), world.join_node());
    create(&mut world, "db", VALUE);
    create(&mut world, "unused", "nobody's");
    declare(&mut world, mounting(&["db"])).expect("declared");
    world.until("a task", |world| world.agents.values().any(|agent| !agent.held.is_empty()));
    let (runs, idle) = if world.agents[&one].held.is_empty() { (other, one) } else { (one, other) };
    let task = task_of(&mut world, runs);
    let told = ask(&mut world, runs, task);
    assert_eq!(values(&told), [VALUE]);
    assert_eq!(ask(&mut world, idle, task), []);
    assert_eq!(ask(&mut world, runs, TaskId(1)), []);
}

#[test]
fn a_new_version_rolls_who_mounts_it_and_a_way_back_brings_the_old_one() {
    let mut world = World::new(73);
    let node = world.join_node();
    create(&mut world, "db", "one");
    declare(&mut world, mounting(&["db"])).expect("declared");
    let first = task_of(&mut world, node);
    assert_eq!(mounted(&world), [Some(1)]);
    assert_eq!(update(&mut world, "db", "one"), (1, vec![]), "the same value changes nothing");
    assert_eq!(update(&mut world, "db", "two"), (2, vec!["web".to_owned()]));
    assert_eq!(mounted(&world), [Some(2)]);
    world.until("another task", |world| world.agents[&node].held.keys().any(|task| *task != first));
    let second = *world.agents[&node].held.keys().find(|task| **task != first).expect("just looked");
    let told = ask(&mut world, node, second);
    assert_eq!(values(&told), ["two"]);
    let refused = world.insist(admin(), Request::RollbackService("web".into())).expect_err("nothing to undo");
    assert!(refused.message.has(ReasonCode::RollbackOnlySecret), "{refused}");
    assert_eq!(mounted(&world), [Some(2)]);
    let refused = world
        .insist(admin(), Request::Delete { kind: ObjectKind::Item(ItemKind::Secret), name: "db".into() });
    let refused = refused.expect_err("it is mounted");
    assert!(refused.message.as_str().contains("service \"web\" mounts it"), "{refused}");
}

#[test]
fn what_mounts_a_secret_that_is_not_there_is_refused_with_its_name() {
    let mut world = World::new(74);
    let refused = declare(&mut world, mounting(&["db"])).expect_err("there is none");
    assert_eq!(refused.code, ErrorCode::Invalid);
    assert!(refused.problems[0].path.ends_with("secrets.db"), "{refused:?}");
}

#[test]
fn a_template_is_filled_in_for_the_task_and_needs_its_secrets_mounted() {
    let mut world = World::new(75);
    let node = world.join_node();
    create(&mut world, "db", VALUE);
    let text = "{{ service.name }}.{{ task.slot }}@{{ node.hostname }} {{ secret \"db\" }}";
    let config = item(ItemKind::Config, "app.conf", true);
    world.admin(Request::put(Object::Item { spec: config, value: Clear::new(text) }));
    let mut spec = mounting(&[]);
    spec.template.container.configs = vec![FileMount { name: "app.conf".into(), ..FileMount::default() }];
    let refused = declare(&mut world, spec.clone()).expect_err("it does not mount the secret");
    assert!(refused.message.as_str().contains("mount that secret too"), "{refused}");
    spec.template.container.secrets = mounting(&["db"]).template.container.secrets;
    declare(&mut world, spec).expect("declared");
    let task = task_of(&mut world, node);
    let host = world.agents[&node].facts().hostname;
    let told = ask(&mut world, node, task);
    assert_eq!(values(&told), [VALUE.to_owned(), format!("web.1@{host} {VALUE}")]);
}

#[test]
fn a_replica_that_runs_does_not_lose_a_label_that_its_template_names() {
    let mut world = World::new(75);
    let node = world.join_node();
    let relabel = |change| Request::UpdateNode { node: node.to_string(), change };
    world.admin(relabel(NodeChange { set_labels: vec![("rack".into(), "b".into())], ..Default::default() }));
    let config = item(ItemKind::Config, "app.conf", true);
    world.admin(Request::put(Object::Item { spec: config, value: Clear::new("{{ node.labels.rack }}") }));
    let mut spec = mounting(&[]);
    spec.template.container.configs = vec![FileMount { name: "app.conf".into(), ..FileMount::default() }];
    declare(&mut world, spec).expect("declared");
    world.until("it runs", |world| world.store(ONE).tasks().any(|task| task.observed.is_healthy()));
    let update = |text: &str| {
        let (kind, name, value) = (ItemKind::Config, "app.conf".into(), Clear::new(text.to_owned()));
        Request::UpdateItem { kind, name, value, same: false, except: Vec::new() }
    };
    let refused = world.insist(admin(), update("{{ node.labels.rakc }}")).expect_err("it is mistyped");
    assert!(refused.message.as_str().contains("has no label rakc"), "{refused}");
    let remove = |if_room| NodeChange { remove_labels: vec!["rack".into()], if_room, ..Default::default() };
    let refused = world.insist(admin(), relabel(remove(true))).expect_err("it would not start again");
    assert!(refused.message.as_str().contains("config app.conf of service web names rack"), "{refused}");
    world.admin(update("in {{ node.labels.rack }}"));
    world.admin(relabel(remove(false)));
}

#[test]
fn a_version_says_whose_replicas_still_have_it() {
    let mut world = World::new(73);
    world.join_node();
    create(&mut world, "db", "one");
    declare(&mut world, mounting(&["db"])).expect("declared");
    world.until("it runs", |world| world.store(ONE).tasks().any(|task| task.observed.is_healthy()));
    let windows = vec![Window { from: ClusterTime(1), until: ClusterTime(u64::MAX) }];
    let freeze = FreezeSpec { name: "beam".into(), windows, ..FreezeSpec::default() };
    world.admin(Request::put(Object::Freeze(freeze)));
    update(&mut world, "db", "two");
    let users = |world: &mut World| match world
        .admin(Request::GetItem { kind: ItemKind::Secret, name: "db".into() })
    {
        Response::Item(item) => item.versions[0].still_used_by.clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(users(&mut world), ["web"]);
    world.admin(Request::delete(ObjectKind::Freeze, "beam"));
    world.run_for(Duration::from_secs(60));
    assert!(users(&mut world).is_empty());
}

#[test]
fn nobody_reads_a_secret_back_and_a_config_is_shown() {
    let mut world = World::new(76);
    create(&mut world, "db", VALUE);
    let spec = item(ItemKind::Config, "motd", false);
    world.admin(Request::put(Object::Item { spec, value: Clear::new("hello") }));
    for (kind, name, value) in
        [(ItemKind::Secret, "db", None), (ItemKind::Config, "motd", Some(Clear::new("hello")))]
    {
        match world.insist(admin(), Request::GetItem { kind, name: name.into() }) {
            Ok(Response::Item(view)) => assert_eq!(view.value, value),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_newcomer_votes_only_when_it_keeps_the_key_and_the_others_can_die_then() {
    let mut world = World::new(77);
    create(&mut world, "db", VALUE);
    let node = world.join_node();
    declare(&mut world, mounting(&["db"])).expect("declared");
    let task = task_of(&mut world, node);
    world.join_member();
    world.join_member();
    world.until("three vote", |world| {
        world.running().all(|(id, manager)| world.voters(id) == 3 && !manager.status().membership.is_joint())
    });
    assert!(world.hosts.values().all(|host| !host.config.keyring.is_empty()));
    world.crash(ONE);
    world.until("another leader", |world| world.leader().is_some_and(|id| id != ONE));
    world.until("the node is welcome there", |world| world.agents[&node].session.is_some());
    world.run_for(Duration::from_secs(3));
    let told = ask(&mut world, node, task);
    assert_eq!(values(&told), [VALUE]);
}

#[test]
fn a_new_key_takes_the_old_ones_place_everywhere_and_the_values_stay() {
    let mut world = World::of_three(78);
    let node = world.join_node();
    for name in ["db", "other", "third"] {
        create(&mut world, name, VALUE);
    }
    declare(&mut world, mounting(&["db"])).expect("declared");
    let task = task_of(&mut world, node);
    world.admin(Request::RotateKey);
    world.until("key 2 everywhere and key 1 nowhere", |world| settled(world, 2));
    let view = keys(&mut world);
    assert_eq!((view.active, view.next, view.behind, view.waits.as_str()), (KeyId(2), None, 0, ""));
    let told = ask(&mut world, node, task);
    assert_eq!(values(&told), [VALUE]);
}

#[test]
fn a_rotation_survives_a_crash_of_its_leader_at_any_moment() {
    for after in 0..24 {
        let mut world = World::of_three(80 + after);
        for name in ["db", "other", "third"] {
            create(&mut world, name, VALUE);
        }
        let leader = world.leader().expect("a leader");
        world.ask(leader, admin(), Some(77), Request::RotateKey);
        world.run_for(Duration::from_millis(after * 2));
        world.crash(leader);
        world.run_for(Duration::from_millis(400));
        world.restart(leader);
        let answer = world.insist_as(admin(), 77, Request::RotateKey);
        assert!(answer.is_ok(), "{answer:?}");
        world.until("the newest key everywhere", |world| (2..4).any(|id| settled(world, id)));
        let state = world.store(world.leader().expect("a leader")).clone();
        state.check().expect("consistent");
        assert_eq!(state.items().count(), 3);
        assert_eq!(update(&mut world, "db", VALUE), (1, vec![]), "the value is as it was");
    }
}

#[test]
fn a_key_that_was_lost_with_its_maker_stops_no_backup_and_is_made_again() {
    let mut world = World::of_three(109);
    create(&mut world, "db", VALUE);
    let leader = world.leader().expect("a leader");
    world.ask(leader, admin(), Some(77), Request::RotateKey);
    world.until("the key's number is committed", |world| {
        world.store(leader).data_keys().is_some_and(|keys| keys.next().is_some())
    });
    world.crash(leader);
    world.until("another leader", |world| world.leader().is_some());
    crate::backup::make(&mut world);
    world.admin(Request::RemoveMember(leader));
    world.until("another key everywhere", |world| settled(world, 3));
}

#[test]
fn the_last_manager_that_may_have_the_key_is_not_removed() {
    let mut world = World::new(108);
    create(&mut world, "db", VALUE);
    world.join_member();
    world.until("it keeps the key", |world| world.store(ONE).member(TWO).is_some_and(|it| it.key.is_some()));
    world.crash(TWO);
    world.crash(ONE);
    std::mem::take(&mut world.hosts.get_mut(&ONE).expect("a host").config.keyring);
    world.restart(ONE);
    let waits = keys(&mut world).waits;
    assert!(waits.contains("has lost data key 1"), "{waits}");
    let refused = world.insist(admin(), Request::RemoveMember(TWO)).expect_err("it has the only copy");
    assert!(refused.message.as_str().contains("has lost data key 1"), "{refused}");
    world.restart(TWO);
    world.until("the key is back", |world| settled(world, 1));
    world.admin(Request::RemoveMember(TWO));
}

#[test]
fn a_rotation_waits_for_a_manager_that_is_away_and_says_so() {
    let mut world = World::of_three(110);
    create(&mut world, "db", VALUE);
    let away = world.running().map(|(id, _)| id).find(|id| Some(*id) != world.leader()).expect("a follower");
    world.crash(away);
    world.admin(Request::RotateKey);
    world.run_for(Duration::from_secs(3));
    let view = keys(&mut world);
    assert_eq!((view.active, view.next), (KeyId(1), Some(KeyId(2))));
    assert!(view.waits.contains("has not reached manager"), "{view:?}");
    world.restart(away);
    world.until("key 2 everywhere", |world| settled(world, 2));
}

const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n\
                           -----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";

/// A service whose port presents a secret.
fn certified(secret: &str) -> ServiceSpec {
    let http = HttpPort { tls: Some(PortTls::of_secret(secret)), ..HttpPort::default() };
    let port = IngressPort {
        published: 443,
        target: 80,
        http: Some(http),
        proxy_protocol: false,
        ..IngressPort::default()
    };
    ServiceSpec { ports: vec![port], ..spec("web", 1) }
}

/// What a node is given that asks for a certificate.
fn ask_certificate(world: &mut World, node: NodeId, secret: &str) -> Vec<u64> {
    world.agents.get_mut(&node).expect("an agent").certificates.clear();
    world.say(node, AgentMessage::CertificateWish { secret: secret.into() });
    world.run_for(Duration::from_millis(50));
    world.agents[&node].certificates.iter().map(|(_, version)| *version).collect()
}

#[test]
fn a_ports_certificate_goes_to_the_nodes_that_answer_on_it_in_its_newest_version_and_nowhere_else() {
    let mut world = World::new(79);
    let (server, workstation) = (world.join_node(), world.join_node());
    let change = NodeChange { class: Some(NodeClass::Workstation), ..NodeChange::default() };
    world.admin(Request::UpdateNode { node: workstation.to_string(), change });
    create(&mut world, "web-tls", CERTIFICATE);
    create(&mut world, "other-tls", CERTIFICATE);
    declare(&mut world, certified("web-tls")).expect("declared");
    let told = |world: &World| {
        let route = world.agents[&server].routes.values().next()?;
        Some(route.ports[0].tls()?.version)
    };
    world.until("the route", |world| told(world) == Some(1));
    assert_eq!(ask_certificate(&mut world, server, "web-tls"), [1]);
    assert_eq!(ask_certificate(&mut world, workstation, "web-tls"), [0; 0], "it answers on no port");
    assert_eq!(ask_certificate(&mut world, server, "other-tls"), [0; 0], "no port presents it");

    let (version, services) = update(&mut world, "web-tls", &format!("{CERTIFICATE}\n"));
    assert_eq!((version, services), (2, Vec::new()), "no replica is replaced for it");
    world.until("the new version", |world| told(world) == Some(2));
    assert_eq!(ask_certificate(&mut world, server, "web-tls"), [2]);
}

#[test]
fn a_certificate_that_clients_would_refuse_for_its_dates_replaces_none_that_a_port_presents() {
    // It is 2027 in this world.
    let valid = |from: i32, until: i32| {
        let (key, mut about) = (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
        about.not_before = rcgen::date_time_ymd(from, 1, 1);
        about.not_after = rcgen::date_time_ymd(until, 1, 1);
        about.self_signed(&key).unwrap().pem() + &key.serialize_pem()
    };
    let mut world = World::new(81);
    let ended = valid(2025, 2026);
    create(&mut world, "web-tls", &ended);
    declare(&mut world, certified("web-tls")).expect("declared");
    assert_eq!(update(&mut world, "web-tls", &ended).0, 1, "the same again, as a pipeline brings it");
    for (pem, why) in [(valid(2024, 2025), "ended on Jan  1"), (valid(2028, 2029), "valid only from")] {
        let (kind, name, value) = (ItemKind::Secret, "web-tls".into(), Clear::new(pem));
        let update = Request::UpdateItem { kind, name, value, same: false, except: Vec::new() };
        let refused = world.insist(admin(), update).expect_err("refused");
        assert!(told(&refused).contains(why), "{refused:?}");
    }
    assert_eq!(update(&mut world, "web-tls", &valid(2027, 2028)).0, 2);
}

#[test]
fn a_certificate_of_other_hosts_replaces_none_that_a_port_presents() {
    let of = |host: &str| {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
        made.cert.pem() + &made.signing_key.serialize_pem()
    };
    let (mut world, mut spec) = (World::new(81), certified("web-tls"));
    spec.ports[0].http.as_mut().unwrap().hosts = vec!["a.site.example".into(), "b.site.example".into()];
    create(&mut world, "web-tls", &of("placeholder.example"));
    declare(&mut world, spec).expect("declared");
    for host in ["still-wrong.example", "*.site.example", "b.site.example"] {
        update(&mut world, "web-tls", &of(host));
    }
    let (kind, name, value) = (ItemKind::Secret, "web-tls".into(), Clear::new(of("other.example")));
    let update = Request::UpdateItem { kind, name, value, same: false, except: vec!["web".into()] };
    let refused = world.insist(admin(), update).expect_err("refused");
    assert!(told(&refused).contains("is not for b.site.example"), "{refused:?}");
}

#[test]
fn a_way_back_does_not_lose_its_certificate() {
    let mut world = World::new(81);
    let mut next = certified("new-tls");
    ["old-tls", "new-tls"].into_iter().for_each(|name| create(&mut world, name, CERTIFICATE));
    declare(&mut world, certified("old-tls")).expect("declared");
    next.template.force += 1;
    let expected = world.store(ONE).resolve_service("web").expect("there").generation;
    // It waits for a node.
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: next.into(),
        keeps_image: false,
    });
    let remove = || Request::Delete { kind: ObjectKind::Item(ItemKind::Secret), name: "old-tls".into() };
    let held = world.insist(admin(), remove()).expect_err("the managers may go back");
    assert!(held.message.has(ReasonCode::CertificateKeptForRollback), "{held}");
    world.admin(Request::ScaleServices(vec![("web".into(), 0)]));
    world.until("it is done", |world| {
        world.store(ONE).service_by_name("web").is_some_and(|it| it.is_rolled_out())
    });
    world.admin(remove());
    let back =
        world.insist(admin(), Request::RollbackService("web".into())).expect_err("nobody would be served");
    assert!(back.message.as_str().contains("secret old-tls, was removed"), "{back}");
}

#[test]
fn a_certificate_is_there_and_whole_for_as_long_as_a_port_presents_it() {
    let mut world = World::new(80);
    let missing = declare(&mut world, certified("web-tls")).expect_err("there is none");
    assert!(told(&missing).contains("orchctl secret create web-tls -"), "{missing:?}");
    create(&mut world, "web-tls", "hunter2");
    let wrong = declare(&mut world, certified("web-tls")).expect_err("no certificate");
    assert!(told(&wrong).contains("holds no certificate"), "{wrong:?}");
    update(&mut world, "web-tls", CERTIFICATE);
    declare(&mut world, certified("web-tls")).expect("declared");
    let value = Clear::new("hunter2");
    let update = Request::UpdateItem {
        kind: ItemKind::Secret,
        name: "web-tls".into(),
        value,
        same: false,
        except: Vec::new(),
    };
    assert_eq!(world.insist(admin(), update).expect_err("refused").code, ErrorCode::Invalid);
    let remove = || Request::Delete { kind: ObjectKind::Item(ItemKind::Secret), name: "web-tls".into() };
    let held = world.insist(admin(), remove()).expect_err("it is presented");
    assert!(held.to_string().contains("certificate of a port of service \"web\""), "{held}");
    let Response::Items(items) = world.admin(Request::List(ObjectKind::Item(ItemKind::Secret))) else {
        panic!("secrets")
    };
    assert_eq!(items[0].versions.last().expect("a version").mounted_by, ["web"]);
    world.admin(Request::RemoveService("web".into()));
    world.until("the service is gone", |world| world.store(ONE).service_by_name("web").is_none());
    world.admin(remove());
}

#[test]
fn a_new_value_does_not_make_an_unfinished_release_the_way_back() {
    let mut world = World::new(82);
    world.join_node();
    create(&mut world, "password", VALUE);
    declare(&mut world, mounting(&["password"])).expect("declared");
    world.run_for(std::time::Duration::from_secs(30));
    let web = |world: &World| world.store(ONE).service_by_name("web").expect("declared").clone();
    let first = web(&world);
    let mut spec = (*first.spec).clone();
    spec.template.container.env.insert("ON".into(), "trial".into());
    spec.update.monitor = std::time::Duration::from_secs(300);
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected: first.generation,
        spec: spec.into(),
        keeps_image: false,
    });
    update(&mut world, "password", "another");
    assert_eq!(web(&world).previous, Some(first.spec));
}

#[test]
fn no_rollback_or_abort_restores_a_replaced_value() {
    use model::service::{RolloutStep, TemplateVersion};
    let service = || "web".to_owned();
    for undo in [
        Request::RollbackService(service()),
        Request::ReturnTo { service: service(), release: Some(TemplateVersion(1)), note: Box::default() },
        Request::SteerRollout { service: service(), release: None, step: RolloutStep::Abort },
    ] {
        let mut world = World::new(83);
        create(&mut world, "password", VALUE);
        declare(&mut world, mounting(&["password"])).expect("declared");
        world.admin(Request::Deploy { service: service(), image: "app:2".into(), note: Box::default() });
        update(&mut world, "password", "another");
        world.admin(undo.clone());
        let container = &world.store(ONE).service_by_name("web").expect("declared").spec.template.container;
        assert_eq!((&*container.image, container.secrets[0].version), ("app:1", Some(2)), "{undo:?}");
    }
}
