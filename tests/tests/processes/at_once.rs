//! Two people or pipelines at the same moment. There is no node, so a release with replicas waits.

use std::thread;

use model::request::Request;
use tests::{
    client::{Client, block_on},
    cluster::{Cluster, Plan, ctl::Said},
};

use crate::PATIENCE;

/// Deploys a stack of a service and a cron with the image `app:VERSION`.
fn deploy(cluster: &Cluster, stack: &str, (version, replicas): (u32, u32), more: &[&str]) -> Said {
    let file = cluster.dir().join(format!("{stack}-{version}.yaml"));
    let text = format!(
        "services:\n  web: {{ image: 'app:{version}', configs: [c], deploy: {{ replicas: {replicas} }} }}\n  \
         dump: {{ image: 'app:{version}', x-orch: {{ schedule: '0 3 * * *' }} }}\n\
         configs: {{ c: {{ name: common, content: same }} }}"
    );
    std::fs::write(&file, text).expect("written");
    cluster.ctl().say(&[&["stack", "deploy", "-c", file.to_str().expect("text"), stack], more].concat())
}

/// What the deployment of `app:2` says when something else happens during its release.
fn deployed_beside(cluster: &Cluster, meanwhile: impl FnOnce()) -> Said {
    assert_eq!(deploy(cluster, "app", (1, 0), &[]).code, 0);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| deploy(cluster, "app", (2, 1), &["--timeout", "60s"]));
        let shown = || cluster.ctl().ok(&["service", "ls"]).ok().filter(|list| list.contains("app:2"));
        cluster.ask("its release", PATIENCE, shown).expect("it begins");
        meanwhile();
        waiting.join().expect("it ends")
    })
}

#[test]
fn a_deployment_that_another_one_replaces_has_not_succeeded() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let said = deployed_beside(&cluster, || assert_eq!(deploy(&cluster, "app", (3, 0), &[]).code, 0));
    assert_eq!(said.code, 5, "{said:?}");
}

#[test]
fn a_deployment_that_waited_for_its_database_leaves_the_job_of_a_later_one_alone() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let deploy_app = |app: u32, db: &str, flag: &str| {
        let file = cluster.dir().join(format!("app-{app}.yaml"));
        let text = format!(
            "services:\n  db: {{ {db} }}\n  migrate: {{ image: 'app:{app}', depends_on: [db] }}\n  \
             web: {{ image: 'app:{app}', depends_on: {{ migrate: {{ condition: service_completed_successfully }} }} }}"
        );
        std::fs::write(&file, text).expect("written");
        cluster.ctl().say(&["stack", "deploy", "-c", file.to_str().expect("text"), "app", flag])
    };
    assert_eq!(deploy_app(1, "image: 'db:1', deploy: { replicas: 0 }", "--detach").code, 0);
    let said = thread::scope(|scope| {
        let waiting = scope.spawn(|| deploy_app(2, "image: 'db:2'", "--timeout=60s"));
        let shown = || cluster.ctl().ok(&["service", "ls"]).ok().filter(|list| list.contains("db:2"));
        cluster.ask("the release of its database", PATIENCE, shown).expect("it begins");
        assert_eq!(deploy_app(3, "image: 'db:2'", "--detach").code, 0);
        cluster.ctl().ok(&["scale", "app_db=0"]).expect("the release ends");
        waiting.join().expect("it ends")
    });
    assert_eq!(said.code, 5, "{said:?}");
    let shown =
        || cluster.ctl().ok(&["job", "inspect", "app_migrate"]).ok().filter(|job| !job.contains("app:1"));
    let job = cluster.ask("the next job", PATIENCE, shown).expect("it is created");
    assert!(job.contains("app:3"), "{job}");
}

#[test]
fn a_cron_that_is_suspended_during_a_deployment_stays_so() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let said = deployed_beside(&cluster, || {
        cluster.ctl().ok(&["cron", "suspend", "app-dump"]).expect("suspended");
        cluster.ctl().ok(&["scale", "app_web=0"]).expect("the release ends");
    });
    assert_eq!(said.code, 0, "{said:?}");
    let cron = cluster.ctl().ok(&["cron", "inspect", "app-dump"]).expect("shown");
    assert!(cron.contains("app:2") && cron.contains("suspended"), "{cron}");
}

#[test]
fn first_deployments_get_their_networks_and_the_config_that_they_share() {
    let cluster = &Cluster::start(Plan::loopback(1)).expect("one manager");
    thread::scope(|scope| {
        let all = ["a", "b", "c", "d"].map(|name| scope.spawn(move || deploy(cluster, name, (1, 0), &[])));
        for said in all.map(|deploying| deploying.join().expect("it ends")) {
            assert_eq!(said.code, 0, "{said:?}");
        }
    });
}

#[test]
fn each_change_of_a_backup_plan_and_of_the_settings_holds() {
    let cluster = &Cluster::start(Plan::loopback(1)).expect("one manager");
    let create = "service create --name db --replicas 0 --mount type=volume,src=rows,dst=/rows app:1";
    let run = move |line: &str| cluster.ctl().ok(&line.split(' ').collect::<Vec<_>>()).expect(line);
    run(create);
    let lines = [
        "volume set rows --keep 11",
        "volume set rows --zone Europe/Paris",
        "volume set rows --hook dump",
        "manager approval on",
        "registry pulls 5",
        "policy ownership off",
    ];
    thread::scope(|scope| lines.into_iter().for_each(|line| drop(scope.spawn(move || run(line)))));
    let volume = cluster.ctl().json(&["get", "volume", "rows"]).expect("a volume");
    let plan = &volume["backup"];
    assert!(plan["keep"] == 11 && plan["zone"] == "Europe/Paris" && plan["hook"] == "dump", "{plan}");
    let now =
        ["manager approval", "registry pulls", "policy ownership"].map(|it| run(&format!("{it} --json")));
    assert_eq!(now.map(|said| said.trim().to_owned()), ["true", "5", "\"off\""]);
}

/// The leader makes the declaration while the count is on its way into the log.
#[test]
fn a_deployment_does_not_conflict_with_a_change_that_it_leaves_alone() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let client = Client::of(cluster.ctl().config(), &cluster.address(0)).expect("a client");
    for name in ["a", "b", "c", "d", "e"] {
        cluster.ctl().ok(&["service", "create", "--name", name, "--replicas", "0", "app:1"]).expect("made");
        let scale = Request::ScaleServices(vec![(name.into(), 2)]);
        let deploy = Request::Deploy { service: name.into(), image: "app:2".into(), note: Box::default() };
        let both = async { tokio::try_join!(client.call(&scale, PATIENCE), client.call(&deploy, PATIENCE)) };
        block_on(both).expect("both are made");
        let spec = &cluster.service(name).expect("shown")["service"]["spec"];
        assert_eq!(spec["template"]["container"]["image"], "app:2");
        assert_eq!(spec["mode"]["replicated"], 2, "{spec}");
    }
}
