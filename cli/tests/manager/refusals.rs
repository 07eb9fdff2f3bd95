//! Command lines of scripts that would do something else than was meant: nothing is changed.

use model::{
    policy::{Policy, PolicySpec},
    request::{Request, Response},
    service::task::TaskState,
};

use crate::{fake::Site, objects::view, standing, unexpected};

/// Each line ends with 2 and these words, and asks for no change.
async fn check(site: &Site, lines: &[&str], words: &str) {
    let others = standing(|| view(TaskState::Running));
    let script = move |request: &Request, number| match request {
        Request::List(_) => {
            let mut spec = PolicySpec { name: "site".into(), ..PolicySpec::default() };
            spec.require.digest = true;
            Ok(Response::Policies(vec![Policy {
                spec,
                generation: Default::default(),
                by: model::access::identity::Identity::Manager(model::id::MemberId(1)),
                set: Default::default(),
            }]))
        }
        request if request.is_read() => others(request, number),
        request => unexpected(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    for line in lines {
        site.run(&manager, line).await.check(2, &[words]);
    }
}

#[tokio::test]
async fn an_empty_input_declares_nothing_away() {
    let site = Site::new();
    let full = site.dir.path().join("a.yaml");
    std::fs::write(&full, "kind: network\nname: a\n").expect("written");
    let prune = format!("apply -f {} -f - --prune -l app=z", full.display());
    let lines =
        ["service update ispyb --file - --image ispyb:2", "apply -f -", "diff -f -", "delete -f -", &prune];
    check(&site, &lines, "standard input is empty").await;
}

#[tokio::test]
async fn flags_free_no_service_of_a_policy() {
    let lines = ["policy set site --service web --grant-cap NET_ADMIN", "policy set site --label app=mx"];
    check(&Site::new(), &lines, "would be free of its rules").await;
}

#[tokio::test]
async fn a_value_apart_from_its_flag_is_no_name() {
    let lines = ["policy set --digest false", "service create --name ro --read-only false app:1"];
    check(&Site::new(), &lines, "=false, or --").await;
}

#[tokio::test]
async fn selectors_of_kubectl_do_not_match_nothing() {
    let lines = ["get svc -l app=a,team=x", "get svc -l app!=a", "apply -f a.yaml --prune -l app==z"];
    check(&Site::new(), &lines, "it is one KEY=VALUE").await;
}

#[tokio::test]
async fn a_key_takes_the_place_of_no_device() {
    let site = Site::new();
    let socket = site.dir.path().join("socket");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).expect("a socket");
    let over = format!("user create bob --role viewer --force -o {}", socket.display());
    check(&site, &[&over, "user create bob --role viewer -o -"], "only into a regular file").await;
}

#[tokio::test]
async fn an_unset_variable_or_an_empty_file_takes_nothing_from_a_stack() {
    let site = Site::new();
    let file = site.dir.path().join("compose.yaml");
    let deploy = format!("stack deploy --prune -c {}", file.display());
    for (text, more, words) in [
        ("services: {web: {image: web}}".to_owned(), "-c - lab", "- is empty, and --prune would remove"),
        ("name: \"${UNSET}\"\nservices: {web: {image: web}}".to_owned(), "", "name: it is empty"),
    ] {
        std::fs::write(&file, text).expect("written");
        check(&site, &[&format!("{deploy} {more}")], words).await;
    }
}

#[tokio::test]
async fn an_empty_schedule_does_not_end_backups() {
    check(&Site::new(), &["volume set data --backup="], "--backup").await;
}

#[tokio::test]
async fn a_help_flag_after_the_image_does_not_pass_for_a_run() {
    let site = Site::new();
    let manager = site.manager(Vec::new(), |request, _| unexpected(request)).await;
    for line in ["run --like db psql -h db", "run alpine --help", "service create --name web nginx -h"] {
        site.run(&manager, line).await.check(2, &["write -- before what is for the container"]);
    }
    for line in
        ["run -h", "run --rm --help alpine", "service create --name web -h", "scale web=1 -h", "help run"]
    {
        site.run(&manager, line).await.check(0, &["Usage:"]);
    }
}
