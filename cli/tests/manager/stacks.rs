//! `stack deploy` sends one request and watches.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use model::{
    access::identity::Identity,
    command::Answer,
    event::EventKind,
    id::TaskId,
    request::{DeploymentView, Request, Response, StackDetails, StackView},
    service::task::TaskState,
    stack::{Cause, DeploymentState},
    status::{Conditions, Message},
    time::ClusterTime,
};

use crate::{
    fake::{Site, event, task_runs, within},
    objects::view,
    unexpected,
};

fn stack(size: usize, state: DeploymentState) -> StackView {
    let names = Vec::from_iter((0..size).map(|number| format!("shop_s{number}")));
    let service = |name: &String| {
        let mut view = view(TaskState::Running);
        Arc::make_mut(&mut view.service.spec).name.clone_from(name);
        view
    };
    let details =
        StackDetails { services: names.iter().map(service).collect(), port_problems: [].into(), drift: None };
    let deployment = DeploymentView {
        revision: 1,
        by: Identity::Anonymous,
        trigger: Cause::Files,
        created: ClusterTime(0),
        changes: Vec::new(),
        started: ClusterTime(0),
        ended: None,
        state,
        message: Message::NONE,
        failed: None,
        changed: names,
        changed_crons: Vec::new(),
        images: [].into(),
        warnings: Vec::new(),
    };
    StackView {
        name: "shop".into(),
        revision: 1,
        last_good: None,
        services: 0,
        as_declared: 0,
        conditions: Conditions::default(),
        deployments: vec![deployment],
        details: Some(details),
    }
}

#[tokio::test]
async fn a_deployment_takes_four_round_trips_whatever_its_size() {
    for size in [1, 200] {
        let (site, has_ended) = (Site::new(), Arc::new(AtomicBool::new(false)));
        let ended = has_ended.clone();
        let script = move |request: &Request, _| match request {
            Request::Stack(_) => Ok(Response::Changed { answer: Answer::Stack { revision: 1 }, index: 7 }),
            Request::GetStacks(_) if ended.load(Ordering::SeqCst) => {
                Ok(Response::Stacks(vec![stack(size, DeploymentState::Succeeded)]))
            }
            Request::GetStacks(_) => Ok(Response::Stacks(vec![stack(size, DeploymentState::Running)])),
            request => unexpected(request),
        };
        let manager = site.manager(Vec::new(), script).await;
        let services: String = (0..size)
            .map(|number| format!("  s{number}: {{ image: 'web:1', restart: always, secrets: [pw] }}\n"))
            .collect();
        let file = site.dir.path().join("compose.yaml");
        std::fs::write(&file, format!("secrets: {{ pw: {{ content: x }} }}\nservices:\n{services}"))
            .expect("written");
        let orchctl = site.start(&manager, &format!("stack deploy --quiet -c {} shop", file.display()));
        within(manager.watched()).await;
        manager.tell((0..size as u64).map(|number| task_runs(8 + number, TaskId(number))).collect());
        let watches = manager.watches();
        has_ended.store(true, Ordering::SeqCst);
        manager.tell(vec![event(
            1_000,
            EventKind::Stack { name: "shop".into(), revision: 1, state: DeploymentState::Succeeded },
        )]);
        orchctl.end().await.check(0, &[]);
        assert_eq!(manager.asked().len() + watches, 4, "{size} services");
    }
}
