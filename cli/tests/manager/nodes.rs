//! What `node drain`, `node rm` and `volume ls` say of the volumes of a node.

use std::sync::Arc;

use model::{
    access::identity::Identity,
    cluster::ObjectKind,
    id::{CronId, Generation, MemberId, ServiceId},
    request::{Request, Response, ServiceRow},
    service::{
        Failover, Mode, ServiceSpec,
        container::{Mount, MountSource},
        cron::{Cron, CronSpec},
        task::{Task, TaskState},
    },
    status::Conditions,
    time::ClusterTime,
    volume::{Volume, VolumeSpec},
};

use crate::{
    fake::{Manager, Site},
    objects::{changed, node, service, status, task},
};

fn data() -> Mount {
    let source = MountSource::Volume("data".into());
    Mount {
        source,
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }
}

/// Node h1 has volume data, which a replica of service ispyb there writes to.
async fn manager(site: &Site, change: fn(&mut ServiceSpec)) -> Manager {
    let (mut service, mut node) = (service(1), node());
    let spec = Arc::make_mut(&mut service.spec);
    spec.template.container.mounts.push(data());
    change(spec);
    node.node.facts.volumes = ["data".to_owned()].into();
    node.tasks.push(Task { node: Some(node.node.id), service: ServiceId(1), ..task(TaskState::Running) });
    let row = ServiceRow {
        service,
        healthy: 1,
        running: 1,
        wanted: 1,
        completed: 0,
        conditions: Conditions::default(),
    };
    let script = move |request: &Request, _| {
        Ok(match request {
            Request::GetNode(_) => Response::Node(node.clone().into()),
            Request::ListServices => Response::Services(vec![row.clone()]),
            Request::ListNodes => Response::Nodes(vec![node.clone()]),
            Request::List(_) => {
                let spec =
                    VolumeSpec { name: "data".into(), service: "ispyb".into(), ..VolumeSpec::default() };
                Response::Volumes(vec![Volume {
                    spec,
                    generation: Generation(1),
                    by: Identity::Manager(MemberId(1)),
                    set: ClusterTime(1),
                }])
            }
            Request::GetStatus => Response::Status(status().into()),
            _ => changed(),
        })
    };
    site.manager(Vec::new(), script).await
}

#[tokio::test]
async fn one_replica_s_volume_is_moved_or_given_another_home() {
    let site = Site::new();
    let manager = manager(&site, |_| {}).await;
    site.run(&manager, "node drain --detach h1").await.check(0, &["orchctl volume move data --to NODE"]);
    site.run(&manager, "node rm --force h1").await.check(0, &["orchctl volume set-home data NODE"]);
}

#[tokio::test]
async fn a_drain_between_two_runs_of_a_cron_names_its_volume() {
    let (site, mut node, mut job) = (Site::new(), node(), ServiceSpec::default());
    node.node.facts.volumes = ["data".to_owned()].into();
    job.template.container.mounts.push(data());
    let (spec, at) = (Arc::new(CronSpec { job: job.into(), ..CronSpec::default() }), ClusterTime(1));
    let (id, generation, runs) = (CronId(1), Generation(1), Vec::new());
    let cron = Cron { id, generation, spec, created: at, updated: at, decided: at, next: None, runs };
    let script = move |request: &Request, _| {
        Ok(match request {
            Request::GetNode(_) => Response::Node(node.clone().into()),
            Request::ListServices => Response::Services(Vec::new()),
            Request::List(ObjectKind::Cron) => Response::Crons(vec![cron.clone()]),
            Request::GetStatus => Response::Status(status().into()),
            _ => changed(),
        })
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, "node drain --detach h1").await.check(0, &["orchctl volume move data --to NODE"]);
}

#[tokio::test]
async fn a_copy_among_several_is_waited_for() {
    let site = Site::new();
    let each = |spec: &mut ServiceSpec| {
        (spec.mode, spec.template.placement.max_per_node) = (Mode::Replicated(2), 1);
    };
    let manager = manager(&site, each).await;
    site.run(&manager, "node drain --detach h1").await.check(0, &["the copy of volume data stays on h1"]);
    site.run(&manager, "node rm --force h1").await.check(0, &["Its replica waits"]);
}

#[tokio::test]
async fn a_removal_does_not_promise_a_wait_to_a_service_that_fails_over() {
    let site = Site::new();
    let manager = manager(&site, |spec| spec.failover = Some(Failover::default())).await;
    site.run(&manager, "node rm --force h1").await.check(0, &["Service ispyb fails over to other data"]);
}

#[tokio::test]
async fn list_knows_who_mounts_a_volume_with_options_and_that_an_owner_has_left_one() {
    let site = Site::new();
    let with_options = |spec: &mut ServiceSpec| {
        let (name, driver, options) = ("data".into(), "local".into(), [("type".into(), "nfs".into())].into());
        spec.template.container.mounts[0].source = MountSource::Remote { name, driver, options };
    };
    let manager_of_user = manager(&site, with_options).await;
    site.run(&manager_of_user, "volume ls --json").await.check(0, &["\"services\": [\n"]);
    let manager = manager(&site, |spec| spec.template.container.mounts.clear()).await;
    site.run(&manager, "volume ls").await.check(0, &["its owner no longer mounts it"]);
}
